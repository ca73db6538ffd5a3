package reading

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/fringe"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// changesPerName is how many changes in a report cost as much as the visit of a name.
const changesPerName = 32

// Request describes a try.
type Request struct {
	View   *cluster.View
	Tenant *coord.Tenant
	// Ranges has the rows to walk, and may have a second range of named keys, which must only stay as they are.
	// The first may name any number of keys.
	Ranges  []coord.Rows
	Reverse bool
	// Extensible, unless empty, has the prefixes of the keys that Reading.Extend may add.
	Extensible []string
	// Walk is the first budget of each executor. The reading sets its times and its parts.
	Walk coord.Walk
	// ForTransaction makes a reading that never waits for a lock (transaction.go).
	ForTransaction bool
}

// Reading is one try, and its snapshots. Only one goroutine may use it, and must call Close.
type Reading struct {
	Request
	Executors []*Executor

	reader *Reader
	panel  *cluster.Panel
	nodes  []*cluster.Peer // nodes are the panel's members.
	try    *fringe.Try
	// report is what all requests for reports have in common.
	report    coord.ReportRequest
	witnesses []fringe.Witness
	// positions are those of the latest reports, in the order of nodes.
	positions []coord.LogPosition

	took, rest time.Duration // These are the longest of the first round.
	dead       []coord.SettledVersion
}

// Executor is a node that has a snapshot of some parts.
type Executor struct {
	First *coord.Walked // First is the result of the first walk.

	member *cluster.Panelist
	share  coord.Share
}

// Keys returns those of some keys for which the node is the executor.
func (e *Executor) Keys(all []coord.Position) []coord.Position { return keysIn(&e.share, all) }

// Has reports whether the node is the executor of the keys at a token.
func (e *Executor) Has(token ring.Token) bool { return e.share.Has(token) }

func keysIn(share *coord.Share, all []coord.Position) []coord.Position {
	if len(share.Division.Starts) == 1 {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(key coord.Position) bool { return !share.Has(key.Token) })
}

// Open makes the first round of a try. Its walks count only once Finish has succeeded.
//
// The error may be ErrTryAgain, a *coord.StaleRingError, or one of cluster.View.Panel.
func (r *Reader) Open(ctx context.Context, req Request) (*Reading, error) {
	g := &Reading{Request: req, reader: r}
	if err := g.choosePanel(ctx); err != nil {
		return nil, err
	}
	g.prepareReports()

	walk := req.Walk
	claim := r.claimFor(ctx, req.Tenant.Keyspace, g.nodes)
	if claim.Valid() || g.report.Ranges[0].AllDatabases {
		walk.Budget = coord.Work{}
	}
	// Only the merged matches of several executors show which belong to the offset.
	isExecutor := func(m cluster.Panelist) bool { return len(m.Executes) > 0 }
	first := slices.IndexFunc(g.panel.Members, isExecutor)
	walk.OmitsOffset = walk.OmitsOffset && !slices.ContainsFunc(g.panel.Members[first+1:], isExecutor)
	walk.Passed = r.Cluster.Clock.Passed().UnixNano()
	walk.At = max(r.Cluster.Clock.Wall().UnixNano(), r.notBefore)
	g.Walk = walk

	if err := g.askAll(ctx, claim); err != nil {
		g.Close(ctx)
		return nil, err
	}
	setup := fringe.Setup{Ranges: req.Ranges, Reverse: req.Reverse, At: walk.At, Passed: walk.Passed}
	setup.Ignores = g.provenFolders()
	setup.EndsLater = req.ForTransaction
	g.try = fringe.Open(setup, g.witnesses)
	r.notBefore = g.try.At
	return g, nil
}

// choosePanel waits for protocol.RetryLimit if too few nodes can be reached.
func (g *Reading) choosePanel(ctx context.Context) (err error) {
	r := g.reader
	first := &g.Ranges[0]
	req := cluster.PanelRequest{
		Tenant: g.Tenant, Keys: first.Keys, Unfit: r.unfit, Failed: r.failed,
		Spread:  ring.Partitioner{Tenant: g.Tenant.Keyspace}.Token(first.Prefix),
		Shunned: slices.Concat(r.shunned, r.remedy.suspect(r.Service, g.Tenant)),
	}
	prefixes := g.Extensible
	switch {
	case first.Index != 0:
		prefixes = append(slices.Clip(prefixes), first.Prefix)
	case len(first.Keys) == 0:
		prefixes = append(slices.Clip(prefixes), coord.CommonPrefix(first.Prefix, first.Start, first.End))
	}
	for _, prefix := range prefixes {
		span, _ := g.Tenant.Span(prefix)
		req.Spans = append(req.Spans, span)
	}

	g.panel, err = g.View.Panel(&req)
	if errors.Is(err, coord.ErrNoQuorum) {
		return r.awaitNodes(ctx, err)
	}
	if err != nil {
		return err
	}
	for _, m := range g.panel.Members {
		g.nodes = append(g.nodes, m.Peer)
	}
	return nil
}

// awaitNodes follows a try for which too few nodes were left. It returns that error, or else ErrTryAgain.
func (r *Reader) awaitNodes(ctx context.Context, err error) error {
	r.release(ctx)
	if r.outageEnds.IsZero() {
		r.outageEnds = time.Now().Add(protocol.RetryLimit)
	}
	if time.Now().After(r.outageEnds) || !backoff.Sleep(ctx, protocol.PollMax) {
		return err
	}
	r.failed = nil
	r.unfit = nil
	return ErrTryAgain
}

// prepareReports sets what all requests for reports have in common.
func (g *Reading) prepareReports() {
	ranges := g.Ranges
	if first := &ranges[0]; len(first.Keys) > coord.MaxNamedKeys {
		// No request can name them all. To the nodes, the range is all names between the first and the last.
		names := first.Names()
		ranges = slices.Clone(ranges)
		ranges[0] = coord.Rows{Keyspace: first.Keyspace, Start: names.Low, End: names.High, AllDatabases: true}
	}

	remedy := &g.reader.remedy
	g.report = coord.ReportRequest{Ranges: ranges, Reverse: g.Reverse, Tail: remedy.tailFor(g.panel)}
	g.report.Keyspace = g.Tenant.Keyspace
	// A digest of named keys costs as little as their walk, and depends on no other key.
	g.report.Narrow = remedy.narrow || (len(ranges[0].Keys) > 0 && len(g.Extensible) == 0)
	if g.report.Narrow && ranges[0].Index == 0 && len(ranges[0].Keys) == 0 {
		g.report.NarrowTo = remedy.narrowTo
	}
}

// askAll gets the reports of the first round.
func (g *Reading) askAll(ctx context.Context, claim coord.Claim) error {
	r := g.reader
	r.rounds++
	patience := g.patience(protocol.RequestStragglerWait / 8)
	if g.Walk.Budget.Names > coord.ShortWalkNames || g.report.Narrow {
		patience = max(patience, protocol.RequestStragglerWait/2)
	}

	round, cancel := context.WithTimeout(ctx, r.WriteTimeout)
	defer cancel()
	moment := time.Now()
	ask := func(ctx context.Context, node *cluster.Peer) (w fringe.Witness, err error) {
		m := &g.panel.Members[slices.Index(g.nodes, node)]
		req := g.report
		req.Claim = claim
		if len(m.Executes) > 0 {
			req.Walk = new(g.Walk)
			req.Walk.Executes = m.Executes
		}
		w.Report, err = g.askForReport(ctx, m, req)
		w.Parts = m.Parts
		w.Executes = m.Executes
		w.Took = time.Since(moment)
		return w, err
	}
	var errs []error
	g.witnesses, errs = cluster.AskPanel(round, g.panel, g.nodes, patience<<r.silences, ask)

	for i := range g.witnesses {
		g.note(&g.panel.Members[i], &g.witnesses[i], errs[i])
	}
	return g.failure(ctx, g.nodes, errs, g.executes)
}

// patience returns how long a round waits for a node that can be spared. A transaction holds locks, and so waits less.
func (g *Reading) patience(least time.Duration) time.Duration {
	if g.ForTransaction {
		least = protocol.RequestStragglerWait / 32
	}
	return g.panel.Patience(least)
}

// askForReport sends a request to one member, with its part of any named keys.
func (g *Reading) askForReport(
	ctx context.Context, m *cluster.Panelist, req coord.ReportRequest,
) (coord.Report, error) {
	whole := g.panel.Division
	req.Division = whole
	req.Parts = m.Parts
	if len(whole.Starts) == 1 {
		return cluster.Ask(ctx, g.View, m.Peer, req)
	}

	req.Ranges = slices.Clone(req.Ranges)
	for i := range req.Ranges {
		rows := &req.Ranges[i]
		if own := keysIn(&req.Share, rows.Keys); len(own) > 0 {
			rows.Keys = own
		}
	}
	req.Division = &coord.Division{ID: whole.ID}
	report, err := cluster.Ask(ctx, g.View, m.Peer, req)
	if err != nil || !report.LacksDivision {
		return report, err
	}
	req.Division = whole
	return cluster.Ask(ctx, g.View, m.Peer, req)
}

// note pays for a member's response to the first round, and keeps any snapshot.
func (g *Reading) note(m *cluster.Panelist, w *fringe.Witness, err error) {
	g.positions = append(g.positions, w.Position)
	if err != nil {
		return
	}
	g.took = max(g.took, w.Took)
	g.rest = max(g.rest, w.Rest)
	m.NotePage(w.Took)
	if len(m.Executes) == 0 {
		return
	}

	// As for a scan, the tenant pays for one replica of each key.
	work := w.Walked.Work
	work.Names += w.Visited + (len(w.Changes)+len(w.Locks))/changesPerName
	g.reader.Payer.PayWalk(work, w.Walked.Reads)
	g.dead = append(g.dead, w.Walked.Dead...)
	share := coord.Share{Division: g.panel.Division, Parts: m.Executes}
	g.Executors = append(g.Executors, &Executor{First: &w.Walked, member: m, share: share})
}

func (g *Reading) executes(node *cluster.Peer) bool {
	return len(g.panel.Members[slices.Index(g.nodes, node)].Executes) > 0
}

// failure returns nil if all of some nodes have responded. Otherwise the next try avoids those that have not. A node
// that has walked may still be able to vouch.
func (g *Reading) failure(
	ctx context.Context, nodes []*cluster.Peer, errs []error, hasWalked func(*cluster.Peer) bool,
) error {
	r := g.reader
	if cmp.Or(errs...) == nil {
		r.outageEnds = time.Time{}
		return nil
	}
	if ctx.Err() != nil {
		// The nodes have worked, but cannot report it. Otherwise a client could walk for free, with short deadlines.
		wanted := cmp.Or(g.Walk.Offset+g.Walk.Limit, coord.MaxScanPage)
		r.Payer.PayWalk(coord.Work{Names: min(g.Walk.Budget.Names, wanted)}, 0)
		return cluster.AbandonError(ctx)
	}
	if stale, ok := errors.AsType[*coord.StaleRingError](errors.Join(errs...)); ok {
		return stale
	}

	for i, node := range nodes {
		switch err := errs[i]; {
		case err == nil:
		case errors.Is(err, cluster.ErrSilent):
			r.shunned = append(cluster.Without(r.shunned, nodes[i:i+1]), node)
			r.silences = min(r.silences+1, 8)
		case hasWalked(node) && r.unfit[node] == nil:
			r.unfit = with(r.unfit, node, err)
		default:
			r.failed = with(r.failed, node, err)
		}
	}
	return ErrTryAgain
}

func with(errs map[*cluster.Peer]error, node *cluster.Peer, err error) map[*cluster.Peer]error {
	if errs == nil {
		errs = map[*cluster.Peer]error{}
	}
	errs[node] = err
	return errs
}

// provenFolders returns fringe.Setup.Ignores for a listing with folders: one live key proves its folder, whatever
// happens to the others.
func (g *Reading) provenFolders() func(key string) bool {
	prefix, delimiter := g.Ranges[0].Prefix, g.Walk.Delimiter
	if delimiter == "" {
		return nil
	}
	proofs := map[string]string{}
	for _, e := range g.Executors {
		for i := range e.First.Matches {
			key := e.First.Matches[i].Name
			if folder := coord.Folder(key, prefix, delimiter); folder != "" {
				proofs[folder] = key
			}
		}
	}
	return func(key string) bool {
		proof, proven := proofs[coord.Folder(key, prefix, delimiter)]
		return proven && proof != key
	}
}

// Close releases the snapshots in the background. A transaction may still check the reading.
func (g *Reading) Close(ctx context.Context) {
	for _, e := range g.Executors {
		if id := e.First.Snapshot; id != 0 {
			go g.reader.tell(context.WithoutCancel(ctx), e.member.Peer, coord.EndWalkRequest{Snapshot: id})
		}
		*e.First = coord.Walked{}
	}
}
