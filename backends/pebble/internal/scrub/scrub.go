// Package scrub finds and removes the damaged parts of a Pebble database.
//
// Every block of a table has a checksum, so damage makes reads fail and never falsifies a result. Damage also stops
// every compaction that includes the table. A Scrubber reads each table once per period, and at once if Pebble
// reports the table. The Scrubber narrows the damage down to a range of keys that begins and ends in intact blocks,
// so that Pebble can cut the range out of the table without reading the range.
//
// The command "go test -tags ci ./backends/pebble" tests this package.
package scrub

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// Scrubber checks the tables of one database. Scrubber is safe for concurrent use.
type Scrubber struct {
	dir     string
	options *pebble.Options
	period  time.Duration
	wake    chan struct{} // wake signals that Check should run at once, and buffers one signal.
	checked atomic.Uint64
	damaged atomic.Pointer[[]damage] // damaged lists the known unreadable parts of SSTables, and is never nil.

	mu       sync.Mutex
	suspects map[string]bool // suspects holds the names of the files that the next Check must read.
}

// damage is the unreadable part of a table.
type damage struct {
	table table
	keys  pebble.KeyRange
}

// New returns a Scrubber for a database that is opened in dir with the given options.
func New(dir string, options *pebble.Options, period time.Duration) *Scrubber {
	s := &Scrubber{
		dir: dir, options: options.Clone(), period: period, wake: make(chan struct{}, 1), suspects: map[string]bool{},
	}
	s.options.EnsureDefaults()
	s.damaged.Store(new([]damage))
	return s
}

// Suspect asks for a check of a file, and does not block.
func (s *Scrubber) Suspect(path string) {
	name := s.options.FS.PathBase(path)
	if s.isDamaged(name) {
		return // The file is already known to be damaged, and every Check reads such files.
	}
	s.mu.Lock()
	s.suspects[name] = true
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *Scrubber) isDamaged(name string) bool {
	return slices.ContainsFunc(*s.damaged.Load(), func(d damage) bool { return d.table.name == name })
}

// Suspected returns a channel that receives when a file may be damaged, so that Check should run at once.
func (s *Scrubber) Suspected() <-chan struct{} { return s.wake }

// Check reads the SSTables that are suspected or known to be damaged, and those whose periodic check fell due between
// two times. The schedule depends only on the table and the wall clock, so restarts do not delay a check. rest pauses
// after a table. report receives new damage, and the errors that prevented a check. Calls must not overlap.
func (s *Scrubber) Check(
	ctx context.Context, db *pebble.DB, from, to time.Time,
	rest func(ctx context.Context, bytes int64) error, report func(error),
) {
	s.mu.Lock()
	suspects := s.suspects
	s.suspects = map[string]bool{}
	s.mu.Unlock()
	tables, err := list(db)
	if err != nil {
		report(err)
		return
	}
	var found []damage
	for _, t := range tables {
		if !s.isDamaged(t.name) && !suspects[t.name] && !t.due(from, to, s.period) {
			continue
		}
		keys, err := s.check(ctx, t)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
		case !live(db, t): // A compaction has replaced the SSTable, so the failed read does not matter.
		case !isDamage(err):
			report(fmt.Errorf("check table %s: %w", t.name, err))
		default:
			found = append(found, damage{t, keys})
			if !s.isDamaged(t.name) {
				report(fmt.Errorf("table %s is corrupt: %w", t.name, err))
			}
		}
		s.checked.Add(1)

		// Damage is repaired only after this call, so a rest would prolong the failures of reads.
		if len(suspects) == 0 && len(found) == 0 {
			_ = rest(ctx, t.size) // The next check notices the end of ctx.
		}
	}
	s.damaged.Store(&found)
}

// Stats returns how many tables are damaged now, and how many checks there were.
func (s *Scrubber) Stats() (damaged int, checked uint64) {
	return len(*s.damaged.Load()), s.checked.Load()
}

// Damaged returns the ranges of keys that cannot be read, sorted and disjoint.
func (s *Scrubber) Damaged() []pebble.KeyRange { return merge(*s.damaged.Load()) }

// Current returns the key ranges that cannot be read, like Damaged, but omits SSTables that db no longer uses.
func (s *Scrubber) Current(db *pebble.DB) []pebble.KeyRange {
	return merge(slices.DeleteFunc(slices.Clone(*s.damaged.Load()), func(d damage) bool { return !live(db, d.table) }))
}

func merge(damaged []damage) []pebble.KeyRange {
	var all, merged []pebble.KeyRange
	for _, d := range damaged {
		all = append(all, d.keys)
	}
	slices.SortFunc(all, func(a, b pebble.KeyRange) int { return bytes.Compare(a.Start, b.Start) })
	for _, r := range all {
		if last := len(merged) - 1; last < 0 || bytes.Compare(merged[last].End, r.Start) < 0 {
			merged = append(merged, r)
		} else if bytes.Compare(merged[last].End, r.End) < 0 {
			merged[last].End = r.End
		}
	}
	return merged
}

// Excise atomically replaces all keys of a range, in every table, by the keys that an indexed batch has in the range.
func (s *Scrubber) Excise(db *pebble.DB, keys pebble.KeyRange, replacement *pebble.Batch) error {
	if err := db.Flush(); err != nil {
		return err
	}
	if err := s.checkEnds(db, keys); err != nil {
		return err
	}
	path := s.options.FS.PathJoin(s.dir, "REPLACEMENT")
	written, err := s.writeTable(path, replacement, keys)
	switch {
	case err != nil:
	case written:
		_, err = db.IngestAndExcise(context.Background(), []string{path}, nil, nil, keys)
	default:
		err = db.Excise(context.Background(), keys)
	}
	select {
	case s.wake <- struct{}{}: // A new Check is requested, to find damage outside the removed key range.
	default:
	}
	return err
}

// checkEnds fails if an SSTable is damaged at an end of the key range to be cut out. Pebble would mistake the failed
// read for the end of the table, and drop the intact rest.
func (s *Scrubber) checkEnds(db *pebble.DB, keys pebble.KeyRange) error {
	tables, err := list(db)
	if err != nil {
		return err
	}
	for _, t := range tables {
		if err := s.checkCuts(t, keys); err != nil && live(db, t) {
			s.Suspect(t.name)
			return fmt.Errorf("table %s: %w", t.name, err)
		}
	}
	return nil
}

// writeTable writes the keys that a batch has in a range to a new table file, unless the range is empty.
func (s *Scrubber) writeTable(path string, b *pebble.Batch, keys pebble.KeyRange) (written bool, err error) {
	it, err := b.NewBatchOnlyIter(context.Background(), &pebble.IterOptions{
		LowerBound: keys.Start, UpperBound: keys.End,
	})
	if err != nil {
		return false, err
	}
	defer it.Close()
	if !it.First() {
		return false, it.Error()
	}
	f, err := s.options.FS.Create(path, "")
	if err != nil {
		return false, err
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f),
		s.options.MakeWriterOptions(0, s.options.FormatMajorVersion.MaxTableFormat()))
	for ; it.Valid() && err == nil; it.Next() {
		err = w.Set(it.Key(), it.Value())
	}
	return true, cmp.Or(err, w.Close())
}
