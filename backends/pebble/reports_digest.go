package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/reporting"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

const (
	// countWait is how long a report waits for the count of a narrow digest, which goes on without it.
	countWait = 20 * time.Millisecond
	// sumPause is the time between two attempts at a whole digest, each of which delays the writers.
	sumPause = 5 * time.Second
)

// wholeScope names the digest of a whole keyspace.
type wholeScope struct {
	keyspace string
	division uint64
}

// reportedDigest has the ingredients of the digests in one report.
type reportedDigest struct {
	followed *reporting.Digest // followed is nil if the report needs none, or the node cannot tell.
	// named has the versions of a narrow report's named keys. onlyNamed is set if the report has no other keys.
	named     []reporting.NamedVersion
	onlyNamed bool
}

func (d *reportedDigest) read(log *reporting.Log, req *coord.ReportRequest) *reporting.Instant {
	instant := log.Read(req, d.followed)
	instant.AddNamed(d.named, d.onlyNamed)
	return instant
}

// prepareDigest does all for the digests of a report that may need the disk, or the committer.
func (n *Node) prepareDigest(ctx context.Context, req *coord.ReportRequest) (d reportedDigest, err error) {
	switch {
	case req.Since != coord.LogPosition{}:
		return d, nil
	case !req.Narrow:
		d.followed, err = n.wholeDigest(ctx, req.Keyspace, req.Division)
		return d, err
	}

	ranges := req.Covered()
	first := &ranges[0]
	d.onlyNamed = len(first.Keys) > 0
	var keys []coord.Position
	for i := range ranges {
		for _, key := range ranges[i].Keys {
			selects := func(rows coord.Rows) bool { return keyname.Selects(&rows, key.Key) }
			// A key that is in two ranges would cancel itself out.
			if selects(ranges[i]) && !slices.ContainsFunc(ranges[:i], selects) {
				keys = append(keys, key)
			}
		}
	}
	if !d.onlyNamed {
		scope := reporting.Scope{Division: req.Division, Names: first.Names(), AllDatabases: first.AllDatabases}
		if d.followed, err = n.narrowDigest(ctx, req.Keyspace, scope); err != nil {
			return d, err
		}
	}
	d.named, err = n.lookUpHeads(ctx, req.Keyspace, keys)
	return d, err
}

// wholeDigest returns the digest of a whole keyspace, which begins with the hash tree. It is nil while the tree is not
// counted, or has a leaf with keys of several parts.
func (n *Node) wholeDigest(ctx context.Context, keyspace string, division *coord.Division) (*reporting.Digest, error) {
	scope := reporting.Scope{Division: division}
	if d := n.reports.Digest(keyspace, scope); d != nil || !n.tree.Totals().Counted {
		return d, nil
	}

	keyspace = strings.Clone(keyspace) // The task may outlast the request.
	whole := wholeScope{keyspace, division.ID}
	if _, failed := n.reports.unsummed.Load(whole); failed {
		return nil, nil
	}
	err := n.tasks.run(ctx, 0, func(*criticalSection) error {
		sums := reporting.NewSums(division)
		switch {
		case n.reports.Digest(keyspace, scope) != nil:
		case n.tree.AddParts(sums, keyspace, division):
			n.reports.Complete(n.reports.Follow(keyspace, scope), sums, 0)
		default:
			n.reports.unsummed.Store(whole, true)
			time.AfterFunc(sumPause, func() { n.reports.unsummed.Delete(whole) })
		}
		return nil
	})
	return n.reports.Digest(keyspace, scope), err
}

// narrowDigest returns the digest of some names, which may not be counted yet.
func (n *Node) narrowDigest(ctx context.Context, keyspace string, scope reporting.Scope) (*reporting.Digest, error) {
	d := n.reports.Digest(keyspace, scope)
	if d == nil {
		if !n.names.Complete() {
			return nil, coord.ErrIndexIncomplete
		}
		keyspace = strings.Clone(keyspace)
		scope.Names = coord.Interval{Low: strings.Clone(scope.Names.Low), High: strings.Clone(scope.Names.High)}
		counted := make(chan *reporting.Digest, 1)
		begin := func(*criticalSection) error {
			counted <- n.beginCount(keyspace, scope)
			return nil
		}
		if err := n.tasks.run(ctx, 0, begin); err != nil {
			return nil, err
		}
		d = <-counted
	}

	select {
	case <-d.Done:
	case <-time.After(countWait):
	}
	return d, nil
}

// beginCount runs in the critical section. It returns the digest of some names, which a goroutine then counts.
func (n *Node) beginCount(keyspace string, scope reporting.Scope) *reporting.Digest {
	if d := n.reports.Digest(keyspace, scope); d != nil {
		return d
	}
	if !n.reports.MakeRoom(keyspace) {
		return &reporting.Digest{} // It is never counted, so the coordinator asks again.
	}
	d := n.reports.Follow(keyspace, scope)
	v := n.views.open(keyspace)
	n.running.Go(func() {
		defer n.views.release(v)
		err := n.count(v, d)
		if err != nil {
			n.reports.Abandon(keyspace, d)
		}
		if errors.Is(err, coord.ErrCorrupt) {
			n.warn(fmt.Errorf("count the names of a range: %w", err))
		}
	})
	return d
}

// count walks the names of a digest, including those in gaps, and lets other scans have the slot in between.
func (n *Node) count(v *view, d *reporting.Digest) error {
	sums := reporting.NewSums(d.Division)
	rows := d.Rows()
	rows.Keyspace = v.keyspace
	list := listingOf(&rows, false)
	visited := 0
	stretch := func() error {
		if v.lost.Load() {
			return coord.ErrSnapshotLost
		}
		var last *coord.Position
		err := n.walkNames(v, list, nil, func(at coord.Position, rec *record) (more bool, _ error) {
			reporting.AddNarrow(sums, d.Division, at.Token, at.Key, &rec.head)
			visited++
			if visited%maxScanVisits == 0 {
				last = new(at)
			}
			return last == nil, nil
		})
		list.After = last
		return err
	}

	for more := true; more; more = list.After != nil {
		select {
		case <-d.Done:
			return nil // The digest was dropped.
		default:
		}
		if err := n.inSlot(n.background, scanslots.Background, coord.Header{}, stretch); err != nil {
			return err
		}
	}
	n.reports.Complete(d, sums, visited)
	return nil
}
