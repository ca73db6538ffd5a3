package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// snapshotReader reads a tenant from the snapshots of a cut, with the ring of the cut.
//
// Any nodes that cover the ring will do, and the nodes may differ from page to page. Within a page, every key is judged
// by the same nodes. If one of these nodes fails, the page is read again without that node.
type snapshotReader struct {
	highest
	judge
	cut     *coord.Snapshot
	records bool              // records is coord.ExportRequest.Records.
	base    *coord.BackupMark // base is nil unless the export is incremental.
	// reads limits what the nodes read for an incremental export, which can be far more than they send.
	reads *rate.Limiter

	current, view *cluster.View    // view has the ring of the cut, and the connections of the View current.
	nodes         []*cluster.Peer  // nodes have served the listing of the current page.
	excluded      map[string]error // excluded has the nodes that have failed since the last complete page.
}

// errAgain asks for the page to be read again, because a node has failed after serving the listing.
var errAgain = errors.New("a storage node has failed within a page")

// These errors are reasons why a member cannot serve the export.
var (
	errAbsent   = errors.New("it did not respond when the backup began")
	errUnmarked = errors.New("it cannot continue the previous backup")
	errLeft     = fmt.Errorf("%w: it has left the cluster", coord.ErrSnapshotLost)
)

func newSnapshotReader(req *coord.ExportRequest, decode CommitDecoder, reads *rate.Limiter) (*snapshotReader, error) {
	r := &snapshotReader{cut: req.Snapshot, judge: newJudge(decode, req.Verdicts), excluded: map[string]error{}}
	r.snapshot = r.cut.Snapshot
	r.reads = reads
	if req.Since != nil {
		r.base = r.cut.Base
		if r.base == nil || r.base.Snapshot != req.Since.Snapshot {
			return nil, fmt.Errorf("%w: since must be the previous_mark for which BeginBackup has returned the "+
				"snapshot and no full_reason",
				coord.ErrInvalidRequest)
		}
	}
	r.records = req.Records
	return r, nil
}

func (r *snapshotReader) list(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, req coord.ListRequest,
) (_ []cluster.FoundKey, _ *coord.Position, err error) {
	if tenant.Since > r.cut.Epoch {
		return nil, nil, fmt.Errorf("%w: the replication factor of tenant %q has changed",
			coord.ErrSnapshotLost, tenant.ID)
	}
	if r.current != v {
		if r.view, err = v.Earlier(r.cut.Ring); err != nil {
			return nil, nil, fmt.Errorf("%w: the ring of the snapshot: %w", coord.ErrInvalidRequest, err)
		}
		r.current = v
	}
	responses, err := r.scan(ctx, tenant.ReplicationFactor, req)
	if err != nil {
		return nil, nil, err
	}
	found, next := r.merge(r.view, tenant, responses)
	if r.base == nil {
		return found, next, nil
	}
	if err := cluster.Spend(ctx, r.reads, cluster.MostRead(responses)); err != nil {
		return nil, nil, cluster.AbandonError(ctx)
	}
	return found, next, r.askUnchanged(tenant, found)
}

// scan asks the usable nodes for a page, and sets r.nodes.
func (r *snapshotReader) scan(ctx context.Context, rf int, req coord.ListRequest) ([]cluster.ScanResponse, error) {
	nodes, err := r.usable(rf)
	if err != nil {
		return nil, err
	}

	// Each key has rf replicas, so rf - 1 members need not send values.
	// Members that have failed are the first of these.
	healthy := slices.DeleteFunc(slices.Clone(nodes), func(p *cluster.Peer) bool { return r.failure(p.Node.ID) != nil })
	headsOnly := healthy[:min(max(rf-1-len(r.view.Members)+len(healthy), 0), max(len(healthy)-1, 0))]
	req.ValueBytes = exportBytes
	scan := r.view.ScanSnapshots(rf, nodes)
	scan.Ask = func(ctx context.Context, p *cluster.Peer, req coord.ListRequest) (coord.ScanPage, error) {
		if slices.Contains(headsOnly, p) {
			req.ValueBytes = 0
		}
		page, err := cluster.AskAtAnyEpoch(ctx, p, coord.SnapshotRequest{
			Snapshot: r.snapshot, Keyspace: req.Keyspace, Since: nodeMark(r.base, p).At,
			After: req.After, Limit: req.Limit, ValueBytes: req.ValueBytes, Records: r.records,
		})
		if errors.Is(err, coord.ErrSnapshotLost) {
			r.fail(p.Node.ID, err)
		}
		return page, err
	}

	responses, err := scan.Page(ctx, req)
	if err != nil {
		// A lost snapshot matters more than the error of this page: no retry helps, and the backup must begin again.
		if _, lost := r.usable(rf); lost != nil {
			return nil, lost
		}
		return nil, err
	}

	// A node that has missed one page must not get a mark (see EndBackup).
	r.nodes = cluster.Responders(responses)
	for _, p := range cluster.Without(nodes, r.nodes) {
		if r.failure(p.Node.ID) == nil {
			r.fail(p.Node.ID, cluster.ErrSilent)
		}
	}
	return responses, nil
}

// usable returns the members that may serve the next page, or why these members do not cover the ring.
func (r *snapshotReader) usable(rf int) ([]*cluster.Peer, error) {
	members := r.view.Members
	errs := make([]error, len(members))
	// Each step leaves out more members. The first step after which too few are left decides the kind of error.
	for _, step := range []struct {
		kind   error
		reason func(*cluster.Peer) error
	}{
		{coord.ErrNotInSnapshot, r.absent}, {coord.ErrSnapshotLost, r.lost},
		{coord.ErrNoQuorum, func(p *cluster.Peer) error { return r.excluded[p.Node.ID] }},
	} {
		for i, p := range members {
			if errs[i] == nil {
				errs[i] = step.reason(p)
				if errs[i] != nil {
					r.fail(p.Node.ID, errs[i])
				}
			}
		}
		if err := r.view.CheckCoverage("read the snapshot", rf, members, errs); err != nil {
			return nil, fmt.Errorf("%w: %s", step.kind, err.Error())
		}
	}
	return cluster.Succeeded(members, errs), nil
}

// absent returns why a member has never been able to serve this export, or nil.
func (r *snapshotReader) absent(p *cluster.Peer) error {
	switch {
	case nodeMark(&r.cut.BackupMark, p).Snapshot == 0:
		return errAbsent
	case r.base != nil && nodeMark(r.base, p).Snapshot == 0:
		return errUnmarked
	}
	return nil
}

// lost returns why a member no longer has its snapshot, or nil.
func (r *snapshotReader) lost(p *cluster.Peer) error {
	if r.view.Peers[p.Node.ID] == nil {
		return errLeft
	}
	if err := r.failure(p.Node.ID); errors.Is(err, coord.ErrSnapshotLost) {
		return err
	}
	return nil
}

// askUnchanged adds to the keys of an incremental listing the versions of the replicas that have not listed the keys.
// Only a stale replica may have changed, while the highest version is the same as before.
func (r *snapshotReader) askUnchanged(tenant *coord.Tenant, found []cluster.FoundKey) error {
	var questions []question
	for i := range found {
		questions = r.questions(questions, tenant, coord.CallHead, &found[i])
	}
	if err := r.ask(questions); err != nil {
		return err
	}
	for _, q := range questions {
		q.key.Add(&coord.ScanItem{Head: q.call.Held.Head}, q.node)
	}
	return nil
}

// question is a read of one key from one node's snapshot.
type question struct {
	key  *cluster.FoundKey
	node *cluster.Peer
	call *coord.Call
}

// questions appends a question for each replica of k that serves the current page, except for k.Holders.
func (r *snapshotReader) questions(
	to []question, tenant *coord.Tenant, kind coord.CallKind, k *cluster.FoundKey,
) []question {
	var place cluster.Placement
	r.view.Place(&place, tenant.Keyspace, k.Token, tenant.ReplicationFactor)
	for _, p := range place.Peers() {
		if slices.Contains(r.nodes, p) && !slices.Contains(k.Holders, p) {
			to = append(to, question{k, p, r.call(r.view, p, kind, &k.Position)})
		}
	}
	return to
}

// ask waits for the responses to all questions, and returns errAgain if a node has failed.
func (r *snapshotReader) ask(questions []question) (err error) {
	calls := new(cluster.CallGroup)
	for _, q := range questions {
		calls.Start(q.node.Replica, q.call)
	}
	calls.Wait()
	for _, q := range questions {
		if q.call.Err != nil {
			err = r.exclude(q.node.Node.ID, q.call.Err)
		}
	}
	return err
}

// exclude keeps a node from serving the current page, and returns errAgain.
func (r *snapshotReader) exclude(id string, err error) error {
	r.fail(id, err)
	r.excluded[id] = err
	return errAgain
}

// versions returns the highest version of each key, with the change of a committed transaction in place of a lock.
func (r *snapshotReader) versions(
	_ context.Context, _ *cluster.View, tenant *coord.Tenant, window []cluster.FoundKey,
) ([]coord.KeyVersion, error) {
	all, errs := r.values(r.view, window)
	if err := errors.Join(errs...); err != nil {
		if quorum, ok := errors.AsType[*coord.QuorumError](err); ok {
			for _, holder := range quorum.Replicas {
				err = r.exclude(holder.Node, holder.Err)
			}
		}
		return nil, err
	}
	for i := range all {
		all[i].Undecided = len(window[i].Holders) < coord.Majority(tenant.ReplicationFactor)
		if all[i].Version.Lock == nil {
			continue
		}
		copies := func(key string) ([]coord.Version, error) { return r.copies(tenant, key) }
		if err := r.resolve(&all[i], copies); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// copies returns the versions of a key in the snapshots of all replicas that serve the current page.
func (r *snapshotReader) copies(tenant *coord.Tenant, key string) (copies []coord.Version, err error) {
	at := coord.Position{Token: tenant.Token(key), Keyspace: tenant.Keyspace, Key: key}
	questions := r.questions(nil, tenant, coord.CallRead, &cluster.FoundKey{Position: at})
	err = r.ask(questions)
	for _, q := range questions {
		copies = append(copies, q.call.Held)
	}
	return copies, err
}

func (r *snapshotReader) complete(page *coord.ExportPage) {
	r.highest.complete(page)
	clear(r.excluded)
	if len(page.Versions) > 0 { // Only a page with versions is sure to be sent.
		page.Verdicts = r.unsent
		r.unsent = coord.Verdicts{}
	}
}
