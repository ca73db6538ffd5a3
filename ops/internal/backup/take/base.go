package take

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// maxMarkBytes limits the earlier marks in a request, which then stays below the 1 MiB that proxies accept.
const maxMarkBytes = 768 << 10

// FullNeededError ends a backup that must be incremental, but cannot be.
type FullNeededError struct{ reason string }

func (e *FullNeededError) Error() string {
	return "an incremental backup is not possible, because " + e.reason
}

// storedBases are the backups of a store on which a new backup may build. The coordinator chooses the newest,
// unless a storage node has returned that has taken part only in an earlier one.
type storedBases struct {
	store     objectstore.Store
	permitted []*archive.Manifest // permitted is sorted newest first, and is not empty.
	chosen    *archive.Manifest
}

// buildOn permits the backup to build on any of the bases, which are sorted newest first. They may lack Base.Tenants.
func (s *storeJob) buildOn(bases []*archive.Manifest) {
	if len(bases) == 0 {
		return
	}
	permitted := slices.DeleteFunc(slices.Clone(bases), func(m *archive.Manifest) bool { return len(markOf(m)) == 0 })
	if len(permitted) == 0 {
		permitted = bases[:1] // The newest supplies the reason for a full backup.
	}
	s.bases = &storedBases{store: s.store, permitted: permitted}
}

// markOf returns the mark on which an incremental backup can build, or nil.
func markOf(m *archive.Manifest) []byte {
	if !m.OneMoment {
		return nil
	}
	return m.Base.Mark
}

// offer adds the marks to a request.
func (s *storedBases) offer(req *pb.BeginBackupRequest) {
	req.PreviousMark = markOf(s.permitted[0])
	size := 0
	for _, m := range s.permitted[1:] {
		size += len(markOf(m))
		if size > maxMarkBytes {
			return
		}
		req.EarlierMarks = append(req.EarlierMarks, markOf(m))
	}
}

// choose returns the description of the base with an index.
func (s *storedBases) choose(ctx context.Context, index uint32) (_ *source.File, err error) {
	if index >= uint32(len(s.permitted)) {
		return nil, fmt.Errorf("the coordinator has chosen base %d of %d", index, len(s.permitted))
	}
	m := s.permitted[index]
	s.chosen = m

	b := &source.File{Totals: map[string]*format.TenantEnd{}, Settings: map[string]*format.Tenant{}}
	for _, t := range m.Base.Held {
		b.Settings[t.ID] = t
	}
	if m.Base.Held == nil {
		if m, err = archive.ReadManifest(ctx, s.store, m.Name); err != nil {
			return nil, err
		}
		if b.Settings, err = archive.TenantsOf(ctx, s.store, m); err != nil {
			return nil, err
		}
	}
	for id := range b.Settings {
		b.Totals[id] = &format.TenantEnd{ID: id}
	}

	b.Contents = &format.Contents{ID: m.Base.ID, CreatedAt: m.Base.CreatedAt, Cluster: m.Cluster}
	b.End = &format.End{Mark: markOf(m)}
	if m.OneMoment {
		b.Contents.Moment = m.Time.UnixMilli()
	}
	return b, nil
}

// continueChain makes the backup incremental if that is possible.
func (b *backupJob) continueChain(ctx context.Context, begun *pb.BeginBackupResponse) (err error) {
	if b.bases != nil {
		b.previous, err = b.bases.choose(ctx, begun.GetBaseIndex())
	}
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, archive.ErrUnreadable):
		return b.fallBackToFull("the previous backup was removed or damaged meanwhile")
	case err != nil:
		return err
	case b.previous == nil && b.neverFull:
		return &FullNeededError{"there is no previous backup"}
	case b.previous == nil:
		return nil
	}

	if reason := fullReason(b.previous, begun); reason != "" {
		return b.fallBackToFull(reason)
	}
	b.findStranded(begun)
	b.contents.Previous = &format.Previous{ID: b.previous.Contents.ID, CreatedAt: b.previous.Contents.CreatedAt}
	b.changes = begun.GetChanges()
	return nil
}

// findStranded sets b.stranded.
//
// A node that has missed a full backup can take part in none that builds on it. The next outage of another node would
// force a full backup, which in turn misses that node, and so on. A full backup while the node is up ends that series.
func (b *backupJob) findStranded(begun *pb.BeginBackupResponse) {
	nodes := begun.GetStrandedNodes()
	if len(nodes) == 0 {
		return
	}
	if b.bases == nil { // The user has named the base, and a move needs the file to be incremental.
		b.reporter.Printf("warning: this chain lacks %s, so the outage of another node may force a full backup",
			human.Enumerate("and", nodes...))
		return
	}

	// A node that fails in every backup must not cause one full backup after another.
	untried := func(id string) bool { return !slices.Contains(b.bases.chosen.BegunFor, id) }
	if slices.ContainsFunc(nodes, untried) {
		b.stranded = nodes
	}
}

// beginNewChain replaces the snapshot by one without a base. A node gets no mark from a snapshot whose base lacks it.
func (b *backupJob) beginNewChain(ctx context.Context) error {
	b.reporter.Printf("making a full backup, so that it includes %s again", human.Enumerate("and", b.stranded...))
	b.abandon(ctx)
	b.bases = nil
	b.previous = nil
	b.changes = nil
	if err := b.begin(ctx); err != nil {
		return err
	}
	return b.list(ctx, b.contents)
}

// fallBackToFull announces a full backup, or fails if the job must not make one.
func (b *backupJob) fallBackToFull(reason string) error {
	err := &FullNeededError{reason}
	if b.neverFull {
		return err
	}
	b.reporter.Printf("%v; making a full backup", err)
	return nil
}
