package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// This file tells a tenant that an earlier restore has filled from another customer's with the same id.
//
// The restored versions themselves are the record. An import keeps a version's coord.ChangeID, which has the nanosecond
// and the writer of the change, so no client's write has that of another. The record thus exists from the first
// imported version on, for every machine and every release, and ends with the tenant.
//
// A shared version counts if it is native to the backup's tenant, which means written after that tenant's creation.
// An older version has come from a restore too, perhaps of a template from which many customers have begun. Such
// versions count only in a tenant that holds nothing else.

// sampleSize is how many versions of a tenant are looked for in the backups.
const sampleSize = 256

// sample has the first versions of a tenant of the cluster. A restore begins at the same end of the ring.
type sample struct {
	seed      maphash.Seed
	unmatched map[uint64]bool // unmatched has the fingerprints of the versions that no backup has shown yet.
	partial   bool            // partial is set if the tenant has further versions.
	native    bool            // native is set once a matched version is native to the backup's tenant.
}

// change identifies one write of a key.
type change struct {
	key string
	id  coord.ChangeID
}

// changeOf returns the write that a version holds. The id is zero if it holds none, like the trace of a failed lock.
func changeOf(v *format.Version) change {
	head, _, err := headcodec.DecodeHead(v.Head, nil)
	if err != nil {
		return change{key: v.Key}
	}
	return change{v.Key, head.Change()}
}

// since reports whether the write was made in or after a Unix second.
func (c change) since(second int64) bool { return time.Unix(0, c.id.Timestamp).Unix() >= second }

var errFound = errors.New("the version was found")

// holds reports whether a tenant of the cluster has a write, which may be a deletion, that satisfies matches.
// Unlike a listing of keys, an export is permitted for the admin role.
func (r *job) holds(ctx context.Context, t *pb.GetTenantResponse, matches func(change) bool) (bool, error) {
	req := &pb.ExportVersionsRequest{TenantId: t.GetTenantId(), Keyspace: t.GetKeyspace()}
	err := r.conn.Export(ctx, req, func(page *pb.ExportVersionsResponse) error {
		for _, v := range page.GetVersions() {
			if c := changeOf(v); c.id != (coord.ChangeID{}) && matches(c) {
				return errFound
			}
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return true, nil
	}
	return false, err
}

func anyChange(change) bool { return true }

func (r *job) takeSample(ctx context.Context, t *target) (_ *sample, err error) {
	s := &sample{seed: maphash.MakeSeed(), unmatched: map[uint64]bool{}}
	s.partial, err = r.holds(ctx, t.live, func(c change) bool {
		if len(s.unmatched) == sampleSize {
			return true
		}
		s.unmatched[maphash.Comparable(s.seed, c)] = true
		return false
	})
	return s, err
}

// match takes versions of the backup's tenant.
func (s *sample) match(saved *format.Tenant, versions []*format.Version) {
	for _, v := range versions {
		c := changeOf(v)
		if fingerprint := maphash.Comparable(s.seed, c); s.unmatched[fingerprint] {
			delete(s.unmatched, fingerprint)
			s.native = s.native || c.since(saved.CreatedAt)
		}
	}
}

// suffices reports whether further matches would tell no more. A copy for Options.Into must match entirely, or a
// restore of another moment into the same copy would silently blend the two.
func (r *job) suffices(s *sample) bool {
	return len(s.unmatched) == 0 || (s.native && (r.opts.Into == "" || r.catchUp != nil))
}

// traceSamples looks for the samples in the backups, and so decides whether their targets are filled or foreign.
func (r *job) traceSamples(ctx context.Context, targets []*target) error {
	open := map[string]*target{}
	for _, t := range targets {
		if t.sample != nil {
			open[t.from] = t
		}
	}
	if err := r.searchFiles(ctx, open); err != nil {
		return err
	}
	if r.catchUp != nil && len(open) > 0 {
		r.searchEarlierFiles(ctx, open)
	}

	for _, t := range targets {
		if t.sample != nil {
			t.err = r.judge(ctx, t)
			t.sample = nil
		}
	}
	return ctx.Err()
}

// judge makes a target filled, or returns why it is foreign.
func (r *job) judge(ctx context.Context, t *target) error {
	if !r.suffices(t.sample) {
		return r.errForeign(t)
	}
	if !t.sample.native && t.sample.partial {
		written, err := r.holds(ctx, t.live, func(c change) bool { return c.since(t.live.GetCreatedAt()) })
		if err != nil {
			return fmt.Errorf("look at the keys of tenant %q: %w", t.id, err)
		}
		if written {
			return r.errForeign(t)
		}
	}
	t.standing = filled
	return nil
}

// searchFiles searches the verified files.
func (r *job) searchFiles(ctx context.Context, open map[string]*target) error {
	files := r.files
	if r.catchUp != nil {
		files = slices.Concat(r.catchUp.restored, files)
	}
	for i, b := range files {
		if len(open) == 0 || slices.Contains(files[:i], b) {
			continue
		}
		blocks, err := b.Reopen()
		see := r.matcher(open)
		for err == nil && len(open) > 0 {
			var block *format.Block
			if block, err = blocks.Next(); err == nil {
				see(block)
				err = ctx.Err()
			}
		}
		if err != nil && err != io.EOF {
			return fmt.Errorf("%s: %w", b.Path, err)
		}
	}
	return nil
}

// searchEarlierFiles searches the part of the restored chain that Options.Since skips, from the full backup on. A file
// that cannot be read only fails to clear a tenant.
func (r *job) searchEarlierFiles(ctx context.Context, open map[string]*target) {
	paths, err := r.earlierPaths(ctx, r.catchUp.restored[0])
	searching, stop := context.WithCancel(ctx)
	defer stop()
	for _, path := range slices.Backward(paths) {
		see := r.matcher(open)
		_, failure := r.Verify(searching, r.reporter, path, "", func(block *format.Block) {
			see(block)
			if len(open) == 0 {
				stop()
			}
		})
		if len(open) == 0 {
			return
		}
		err = cmp.Or(err, failure)
	}
	if err != nil {
		r.reporter.Printf("warning: the backups before %s are needed to recognise a tenant: %v", r.opts.Since, err)
	}
}

// matcher returns a function that matches the blocks of one file with the samples of the open targets. It removes the
// targets that need no more.
func (r *job) matcher(open map[string]*target) func(*format.Block) {
	var t *target
	return func(block *format.Block) {
		switch {
		case block.Kind == format.KindTenant:
			t = open[block.Tenant.ID]
			if t != nil && !t.saved.Same(block.Tenant) { // A former tenant with the id was another customer.
				t = nil
			}
		case block.Kind == format.KindVersions && t != nil:
			t.sample.match(t.saved, block.Versions.Versions)
			if r.suffices(t.sample) {
				delete(open, t.from)
				t = nil
			}
		}
	}
}

// earlierPaths returns the backups on which one builds, newest first. After an error, the list is incomplete.
func (r *job) earlierPaths(ctx context.Context, b *source.File) (paths []string, _ error) {
	if r.Store == nil {
		return r.earlierFiles(ctx, b.Contents)
	}
	for name := r.Manifests[b.Path].Previous; name != "" && len(paths) < archive.MaxChainLength; {
		m, err := archive.ReadManifest(ctx, r.Store, name)
		if err != nil {
			return paths, err
		}
		path := r.Store.Path(m.DataObject())
		r.Manifests[path] = m
		paths = append(paths, path)
		name = m.Previous
	}
	return paths, nil
}

// earlierFiles is earlierPaths for single files. It looks among the arguments, and beside the file Options.Since.
func (r *job) earlierFiles(ctx context.Context, c *format.Contents) (paths []string, _ error) {
	if c.Previous == nil {
		return nil, nil
	}
	directory := filepath.Dir(r.opts.Since)
	candidates := slices.Clone(r.paths)
	beside, _ := os.ReadDir(directory) // The error below covers a directory that cannot be listed.
	for _, entry := range beside {
		candidates = append(candidates, filepath.Join(directory, entry.Name()))
	}

	pathOf := map[string]string{}
	previousOf := map[string]*format.Previous{}
	for _, path := range candidates {
		if found, err := r.Peek(ctx, path); err == nil { // The directory may hold any other files.
			pathOf[found.ID] = path
			previousOf[found.ID] = found.Previous
		}
	}
	for p := c.Previous; p != nil && !slices.Contains(paths, pathOf[p.ID]); p = previousOf[p.ID] {
		if pathOf[p.ID] == "" {
			return paths, fmt.Errorf("%s lacks some; name all files of the chain, oldest first", directory)
		}
		paths = append(paths, pathOf[p.ID])
	}
	return paths, nil
}

// holdsWitness reports whether a target has one of a few native versions of the backup Options.Since. That spares a
// move from reading the start of the chain. After an error, the sample decides.
func (r *job) holdsWitness(ctx context.Context, t *target) bool {
	if r.catchUp == nil || !t.saved.Same(r.catchUp.last().Settings[t.from]) {
		return false
	}
	req := &pb.UndoChangesRequest{TenantId: t.id, Keyspace: t.live.GetKeyspace(), Plan: true}
	for _, w := range r.catchUp.witnesses[t.from] {
		if changeOf(&format.Version{Head: w.ToHead}).since(t.saved.CreatedAt) {
			req.Changes = append(req.Changes, &pb.UndoChange{Key: w.Key, ToHead: w.ToHead})
		}
	}
	if len(req.Changes) == 0 {
		return false
	}
	// The plan of an undo would delete exactly the keys that have the given ChangeID.
	plan, err := remote.Call(ctx, r.conn, r.conn.UndoChanges, req)
	return err == nil && slices.Contains(plan.GetOutcomes(), pb.UndoChangesResponse_OUTCOME_DELETED)
}
