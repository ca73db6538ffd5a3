package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// StoppedRound is a multi-key round that the network has stopped between its phases: a majority has promised, and the
// proposals are on their way. Only the goroutine of the scenario may use it, and must call Resume or Drop.
type StoppedRound struct {
	Coordinator *Coordinator
	// Replicas are the nodes to which the round has sent its proposal, in random order.
	Replicas []*Node

	cluster  *Cluster
	recovery bool
	caught   chan struct{} // caught is closed at the first proposal.
	ended    chan struct{} // ended is closed by Resume and Drop.
	dropped  bool          // dropped is valid once ended is closed.

	mu        sync.Mutex
	ballot    coord.Ballot
	proposals []*stoppedProposal
}

// stoppedProposal is the proposal of a StoppedRound for one replica.
type stoppedProposal struct {
	round   *StoppedRound
	link    *link
	deliver chan struct{} // deliver is closed when the proposal may travel on.
	served  chan struct{} // served is closed when the replica has responded, or the call has failed.
}

// StopRound stops the next round of a transaction, or else of a recovery, that sends a proposal. It returns nil if
// there is none within the limit.
func (c *Cluster) StopRound(recovery bool, limit time.Duration) *StoppedRound {
	r := &StoppedRound{cluster: c, recovery: recovery, caught: make(chan struct{}), ended: make(chan struct{})}
	c.network.stopped.Store(r)
	select {
	case <-r.caught:
		time.Sleep(time.Nanosecond) // All proposals of a round leave at one instant.
	case <-time.After(limit):
	}
	c.network.stopped.Store(nil)

	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.proposals) == 0 {
		r.Resume()
		return nil
	}
	c.Rand.Shuffle(len(r.proposals), func(i, j int) { r.proposals[i], r.proposals[j] = r.proposals[j], r.proposals[i] })
	for _, p := range r.proposals {
		r.Replicas = append(r.Replicas, p.link.node)
	}
	for _, co := range c.Coordinators {
		if co.ID == r.proposals[0].link.route.from {
			r.Coordinator = co
		}
	}
	c.Logf("the round %d of %s is stopped; recovery: %t", r.ballot.Timestamp, r.ballot.Writer.ID, recovery)
	return r
}

// stop returns the stopped proposal if a call belongs to the round, and otherwise nil. r may be nil.
func (r *StoppedRound) stop(l *link, call *coord.Call) *stoppedProposal {
	if r == nil || call.Kind != coord.CallAcceptKeys || call.Round.Recovers != r.recovery {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.proposals) == 0 {
		r.ballot = call.Version.Ballot()
		close(r.caught)
	}
	if call.Version.Ballot() != r.ballot {
		return nil
	}
	p := &stoppedProposal{round: r, link: l, deliver: make(chan struct{}), served: make(chan struct{})}
	r.proposals = append(r.proposals, p)
	return p
}

// Deliver lets the proposal reach the first count of Replicas, and waits a moment for them to store it. Their responses
// stay in the network. It may be called once.
func (r *StoppedRound) Deliver(count int) {
	r.mu.Lock()
	proposals := r.proposals[:count]
	r.mu.Unlock()
	for _, p := range proposals {
		r.cluster.Logf("its proposal travels on to %s", p.link.node.ID)
		close(p.deliver)
	}

	ctx, cancel := context.WithTimeout(r.cluster.ctx, 100*time.Millisecond)
	defer cancel()
	for _, p := range proposals {
		select {
		case <-p.served:
		case <-ctx.Done():
		}
	}
}

// Resume lets the remaining proposals and responses travel on.
func (r *StoppedRound) Resume() { close(r.ended) }

// Drop loses the remaining proposals and responses, as if their connections had broken.
func (r *StoppedRound) Drop() {
	r.cluster.Logf("the other messages of the round are lost")
	r.dropped = true
	close(r.ended)
}

// carry runs the exchange with the replica when the scenario permits it, and holds its response back.
func (p *stoppedProposal) carry(ctx context.Context, exchange func() error) error {
	if !p.await(ctx, p.deliver) {
		close(p.served)
		return errNoResponse
	}
	err := exchange()
	close(p.served)
	if !p.await(ctx, nil) {
		return errNoResponse
	}
	return err
}

// await reports whether a message travels on, which it does after Resume, or when early is closed.
func (p *stoppedProposal) await(ctx context.Context, early <-chan struct{}) bool {
	select {
	case <-early:
		return true
	case <-p.round.ended:
		return !p.round.dropped
	case <-p.link.ctx.Done():
	case <-ctx.Done():
	}
	return false
}

// SetLostReleases sets the percentage of the releases of multi-key promises that are lost.
func (c *Cluster) SetLostReleases(percent int) {
	if c.network.lostReleases.Swap(int64(percent)) != int64(percent) {
		c.Logf("%d %% of releases are lost", percent)
	}
}

// carryCall runs the exchange for a call, under the faults that are aimed at certain kinds of call.
func (n *network) carryCall(ctx context.Context, l *link, call *coord.Call, exchange func() error) error {
	if call.Kind == coord.CallReleaseKeys && n.rand.Int64N(100) < n.lostReleases.Load() {
		return errNoResponse
	}
	asksHeads := call.Kind == coord.CallHead || call.Kind == coord.CallHeadKeys
	if reach, changed := l.route.state(); reach == OnlyHeads && !asksHeads {
		select {
		case <-changed:
		case <-ctx.Done():
		case <-l.ctx.Done():
		}
		return errNoResponse
	}
	if p := n.stopped.Load().stop(l, call); p != nil {
		return p.carry(ctx, exchange)
	}
	return exchange()
}

// CheckPromisesEnd fails the run unless all multi-key promises end within a few seconds, although nobody asks for their
// keys. It needs a cluster without faults and clients.
func (c *Cluster) CheckPromisesEnd() {
	const limit = 8 * time.Second
	c.LeaseHolder() // Only that coordinator looks for promises.
	began := time.Now()
	c.Eventually("no promise is left", func() error {
		for _, n := range c.Members() {
			open, err := coord.Ask(c.ctx, n.Store(), coord.Header{Epoch: c.Topology().Epoch}, coord.PromisesRequest{})
			if err != nil {
				return err
			}
			if open.Count > 0 {
				return fmt.Errorf("%s has %d, of which these are overdue: %+v", n.ID, open.Count, open.Overdue)
			}
		}
		return nil
	})
	if took := time.Since(began); took > limit {
		c.Errorf("the last multi-key promise has ended only after %v", took)
	}
}

// Commits counts how transactions have committed. The fields come from coord.TransactionStats.
type Commits struct {
	All, Batched                 uint64
	Paths                        [coord.CommitPaths]uint64
	Recoveries, FailedRecoveries uint64
}

func commitsOf(s coord.TransactionStats) Commits {
	return Commits{s.Commits, s.Batched, s.Paths, s.Recoveries, s.FailedRecoveries}
}

// Add adds other counts.
func (c *Commits) Add(other Commits) {
	c.All += other.All
	c.Batched += other.Batched
	for path, count := range other.Paths {
		c.Paths[path] += count
	}
	c.Recoveries += other.Recoveries
	c.FailedRecoveries += other.FailedRecoveries
}

// WithLocks returns the number of transactions that have taken locks, for whatever reason.
func (c Commits) WithLocks() (count uint64) {
	for _, n := range c.Paths {
		count += n
	}
	return count - c.Paths[coord.PathOneRound]
}

func (c Commits) String() string {
	text := fmt.Sprintf("%d commits, %d of them of several transactions; %d recoveries, and %d failed; transactions:",
		c.All, c.Batched, c.Recoveries, c.FailedRecoveries)
	for path, count := range c.Paths {
		text += fmt.Sprintf(" %v=%d", coord.CommitPath(path), count)
	}
	return text
}

// Commits returns the sum over all processes that Coordinators have had.
func (c *Cluster) Commits() (sum Commits) {
	for _, co := range c.Coordinators {
		sum.Add(co.earlier)
		if p := co.running.Load(); p != nil {
			sum.Add(commitsOf(p.engine.Counters().Transactions))
		}
	}
	return sum
}
