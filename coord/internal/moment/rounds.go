package moment

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

const (
	// checkEvery is how often a long scan, or a long series of reads, checks the part behind it. So a node's log need
	// only reach back that far.
	checkEvery = 200 * time.Millisecond
	// readsBetweenChecks is how many keys a page reads before it sees whether a check is due.
	readsBetweenChecks = 256
	// changesPerName is how many changes in a node's log cost as much as the visit of a name.
	changesPerName = 32
)

// Page is the result that a Reading makes final.
type Page interface {
	// Rows returns the range that the page has scanned so far.
	Rows() coord.Rows
	// Ignores reports whether the page would be the same whatever happens to a key.
	Ignores(key string) bool
	// Reread reads keys at quorum, and replaces all that the page has of them.
	Reread(ctx context.Context, keys []string) error
	// Release lets the nodes' rows speak for a key again that was read, and reports false if the page needs the read.
	Release(key string) bool
	// Fill scans on if the page has room, and ends the range earlier if the page has too many keys.
	Fill(context.Context) error
}

// finding is what the reads of a round have done to the page. A higher finding overrules a lower one.
type finding uint8

const (
	unchanged finding = iota
	expired           // A key has left the page by its expiry.
	written
)

// Finish fills a page, and runs rounds until it is final. The error may be ErrScanAgain, or one of the page.
func (g *Reading) Finish(ctx context.Context, p Page) error {
	if err := p.Fill(ctx); err != nil || !g.checks || g.nodes == nil {
		return err
	}
	g.filled = true
	clean := g.firstRoundIsClean(p)
	locks := g.locksOf(p)
	if g.void || (g.spared && !clean) {
		return g.scanAgain()
	}

	// This is rule 8.
	began := g.began
	for !clean || (!g.awaited && len(locks) > 0) {
		var err error
		g.awaited = clean
		if clean {
			err = g.awaitLocks(ctx, p, locks)
		}
		if err != nil {
			return err
		}
		if !g.awaited {
			g.reader.prepareClaim(ctx, time.Since(began), g.rest)
		}

		began = time.Now()
		clean, locks, err = g.round(ctx, p)
		if err != nil {
			return err
		}
	}
	return nil
}

// firstRoundIsClean applies rule 4.
func (g *Reading) firstRoundIsClean(p Page) bool {
	g.absorbPages()
	g.passEndedValues()
	doubtful, _ := g.doubtful(p)
	g.frozen = g.quiet && len(doubtful) == 0
	for key, d := range g.doubts {
		g.frozen = g.frozen && (p.Ignores(key) || !d.overrulesRow())
	}
	return g.frozen
}

// round applies rules 6, 7 and 10, and returns the locks that the nodes have shown.
func (g *Reading) round(ctx context.Context, p Page) (clean bool, locks map[string]int64, err error) {
	g.reader.rounds++
	if now := g.reader.Cluster.Clock.Wall(); !g.frozen && now.After(g.at) {
		g.at = now
	}
	if err := g.check(ctx, p); err != nil {
		return false, nil, err
	}
	locks = g.locksOf(p)
	found := unchanged
	if g.brokeLock || (g.awaited && g.mayHaveChanged()) {
		found = written
	}
	g.brokeLock = false

	doubtful, unvouched := g.doubtful(p)
	found, err = g.reread(ctx, p, doubtful, unvouched, found)
	return found == unchanged, locks, err
}

// mayHaveChanged reports whether another version of any key may have been committed since the last round. After a wait
// for locks, two equal reads prove too little: the page shows the moment before that wait.
func (g *Reading) mayHaveChanged() bool {
	for key, d := range g.doubts {
		if len(d.touched) > 0 && !g.vouched(key, d) {
			return true
		}
	}
	return false
}

// doubtful returns the keys that a round must read, and those among them for which no majority vouches.
func (g *Reading) doubtful(p Page) (keys []string, unvouched map[string]bool) {
	unvouched = map[string]bool{}
	for key, d := range g.doubts {
		if p.Ignores(key) {
			d.touched = nil
			continue
		}
		if !g.vouched(key, d) {
			unvouched[key] = true
		}
		if unvouched[key] || len(d.touched) > 0 {
			keys = append(keys, key)
		}
		d.touched = nil
	}
	for key, expires := range g.expiring {
		if expires <= g.at.UnixNano() {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys), unvouched
}

// reread has the page read some keys, and fill itself if that has changed it. found is what the round has found so far.
func (g *Reading) reread(
	ctx context.Context, p Page, keys []string, unvouched map[string]bool, found finding,
) (finding, error) {
	// A read stores only the expiries that have come by this coordinator's clock.
	if ahead := g.at.Sub(g.reader.Cluster.Clock.Wall()); ahead > 0 && len(keys) > 0 && g.endedAhead != 0 {
		backoff.Sleep(ctx, ahead)
	}
	for some := range slices.Chunk(keys, readsBetweenChecks) {
		before := make([]belief, len(some))
		for i, key := range some {
			before[i] = g.beliefOf(key)
		}
		g.rereading = true
		err := p.Reread(ctx, some)
		g.rereading = false
		if err != nil {
			return found, err
		}
		for i, key := range some {
			found = max(found, compare(before[i], g.beliefOf(key), unvouched[key]))
		}
		if len(some) == readsBetweenChecks {
			if err := g.KeepUp(ctx, p); err != nil {
				return found, err
			}
		}
	}

	if found != unchanged && !g.frozen {
		g.passEndedValues()
	}
	g.frozen = found != written
	if found == unchanged {
		return found, nil
	}
	return found, p.Fill(ctx)
}

// belief is what the page has of a key.
type belief struct {
	inResult bool
	version  uint64 // version is the hash of the committed version, or 0 if the page knows none.
}

func (g *Reading) beliefOf(key string) belief {
	if version := g.versionOf(key); version != 0 {
		return belief{true, version}
	}
	if d := g.doubts[key]; d != nil && d.known {
		return belief{false, g.hashOf(d.change)}
	}
	return belief{}
}

// compare judges the read of a key.
func compare(before, after belief, unvouched bool) finding {
	switch {
	case before == after:
		return unchanged // The key has had this version from the earlier read to this one.
	case before.inResult && before.version == after.version:
		return expired
	case before.inResult || after.inResult:
		return written
	case unvouched:
		return written // The key may have come and gone.
	}
	return unchanged
}

// passEndedValues advances the page's time beyond the values that a faster clock has ended. Otherwise the page could
// show other values with the same expiry as live.
func (g *Reading) passEndedValues() {
	if g.endedAhead > g.at.UnixNano() {
		g.at = time.Unix(0, g.endedAhead)
	}
}

// locksOf returns the locked keys that matter to a page, each with the timestamp of its oldest locked version.
func (g *Reading) locksOf(p Page) (locks map[string]int64) {
	for l, timestamp := range g.locks {
		if p.Ignores(l.key) {
			continue
		}
		if locks == nil {
			locks = map[string]int64{}
		}
		locks[l.key] = min(timestamp, cmp.Or(locks[l.key], timestamp))
	}
	return locks
}

// awaitLocks reads locked keys, and so waits for their transactions. It clears awaited if they may have changed the
// page.
func (g *Reading) awaitLocks(ctx context.Context, p Page, locks map[string]int64) error {
	found, err := g.reread(ctx, p, slices.Sorted(maps.Keys(locks)), nil, unchanged)
	if err != nil {
		return err
	}
	g.awaited = found == unchanged
	for key, timestamp := range locks {
		last := g.doubtOf(key).last
		// The node that has logged this write may be none of the scan's.
		if last.plain >= timestamp {
			g.awaited = false
			g.frozen = false
		}
		// A node that has missed the end of a lock would otherwise show that lock in every round.
		for _, node := range g.nodes {
			if l := (lock{key, node}); !last.locked && g.locks[l] <= last.timestamp {
				delete(g.locks, l)
			}
		}
	}
	return nil
}

// KeepUp must be called between two stretches of a scan. From time to time, it checks the part behind them.
func (g *Reading) KeepUp(ctx context.Context, p Page) error {
	g.absorbPages()
	g.dropConfirmed(p)
	// A scan that spares a replica is final after its first round, or void.
	if !g.checks || g.spared || time.Since(g.checked) < checkEvery {
		return nil
	}
	if !g.filled {
		g.reader.startOver(ctx)
	}
	return g.check(ctx, p)
}

// errForgotten is the error of a node that cannot say what has changed.
var errForgotten = errors.New("the node has restarted, or has forgotten its changes")

// check asks every node of the scan what it has changed in the page's range (rule 3).
func (g *Reading) check(ctx context.Context, p Page) error {
	g.absorbPages()
	g.quiet = false
	g.checked = time.Now()
	if g.void {
		return ErrScanAgain
	}
	if r := g.reader; r.claim.Valid() {
		r.keyspace = g.tenant.Keyspace
		r.claimed = cluster.Union(r.claimed, g.nodes)
	}

	// A silent node is given up if another scan could do without it.
	unused := slices.DeleteFunc(cluster.Without(g.scan.Nodes, g.nodes), func(p *cluster.Peer) bool {
		return p.Unavailable() != nil
	})
	enough := func(responded []*cluster.Peer) bool { return g.scan.Suffice(slices.Concat(responded, unused)) }
	req := coord.CheckRequest{Rows: p.Rows(), Claim: g.reader.claim}
	ask := func(ctx context.Context, node *cluster.Peer) (coord.CheckResponse, error) {
		return g.ask(ctx, node, req)
	}
	responses, errs := cluster.AskEnough(ctx, g.nodes, enough, protocol.RequestStragglerWait, ask)
	g.pay(responses)

	failure := errors.Join(errs...)
	if ctx.Err() != nil {
		return cluster.AbandonError(ctx)
	}
	if stale, ok := errors.AsType[*coord.StaleRingError](failure); ok {
		return stale
	}
	if failure != nil {
		return g.scanAgain(cluster.Without(g.nodes, cluster.Succeeded(g.nodes, errs))...)
	}

	g.rest = 0
	for i, node := range g.nodes {
		g.since[i] = responses[i].At
		g.rest = max(g.rest, responses[i].Rest)
		for j := range responses[i].Changes {
			report := &responses[i].Changes[j]
			if p.Ignores(report.Key) {
				continue
			}
			if req.Index != 0 {
				g.noteUnlock(node, report)
			}
			g.noteReport(node, report)
		}
	}
	return nil
}

// ask returns all that one node has changed since its last response.
func (g *Reading) ask(
	ctx context.Context, node *cluster.Peer, req coord.CheckRequest,
) (all coord.CheckResponse, _ error) {
	req.Since = g.since[slices.Index(g.nodes, node)]
	keys := g.scan.KeysOn(node, req.Keys)
	for first := true; first || len(keys) > 0; first = false {
		req.Keys = keys[:min(len(keys), coord.MaxNamedKeys)]
		keys = keys[len(req.Keys):]
		part, err := g.askUntilNow(ctx, node, req)
		if err != nil {
			return all, err
		}
		if first {
			all.At = part.At // The next check repeats some changes of the later parts, which is harmless.
		}
		all.Changes = append(all.Changes, part.Changes...)
		all.Visited += part.Visited
		all.Rest = max(all.Rest, part.Rest)
	}
	return all, nil
}

// askUntilNow repeats a check until the node has no more changes.
func (g *Reading) askUntilNow(
	ctx context.Context, node *cluster.Peer, req coord.CheckRequest,
) (all coord.CheckResponse, _ error) {
	all.At = req.Since
	for more := true; more; {
		req.Since = all.At
		part, err := cluster.Ask(ctx, g.scan.View, node, req)
		if err != nil {
			return all, err
		}
		if part.Forgotten {
			return all, errForgotten
		}
		all.Changes = append(all.Changes, part.Changes...)
		all.Visited += part.Visited
		all.At = part.At
		all.Rest = part.Rest
		more = part.More
	}
	return all, nil
}

// pay spends the work of a check. As for a scan, the tenant pays for one replica of each key.
func (g *Reading) pay(responses []coord.CheckResponse) {
	names := 0
	for i := range responses {
		names += len(responses[i].Changes) + responses[i].Visited/changesPerName
	}
	g.reader.Spend(coord.NamesPerOperation + names/min(len(responses), g.tenant.ReplicationFactor))
}
