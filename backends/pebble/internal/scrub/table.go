package scrub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	iofs "io/fs"
	"slices"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// table is an SSTable, or the part of one that the database still uses. Cutting a range out of a file leaves two parts.
type table struct {
	number uint64
	name   string // name is the name of the file.
	keys   pebble.KeyRange
	size   int64
}

func list(db *pebble.DB) (tables []table, err error) {
	levels, err := db.SSTables()
	if err != nil {
		return nil, fmt.Errorf("list tables: %w", err)
	}
	for _, info := range slices.Concat(levels...) {
		keys := pebble.KeyRange{Start: info.Smallest.UserKey, End: info.Largest.UserKey}
		if !info.Largest.IsExclusiveSentinel() {
			keys.End = after(keys.End)
		}
		name := info.BackingSSTNum.String() + ".sst"
		tables = append(tables, table{uint64(info.FileNum), name, keys, int64(info.Size)})
	}
	return tables, nil
}

// after returns the next possible key.
func after(key []byte) []byte { return append(slices.Clip(key), 0) }

// live reports whether the database still uses a table. If the tables cannot be listed, live reports true.
func live(db *pebble.DB, t table) bool {
	tables, err := list(db)
	return err != nil || slices.ContainsFunc(tables, func(o table) bool { return o.number == t.number })
}

// due reports whether the table's periodic check, at a fixed offset in each period, falls between two times.
func (t table) due(from, to time.Time, period time.Duration) bool {
	h := fnv.New64a()
	_, _ = h.Write([]byte(t.name)) // Writing to a hash cannot fail.
	phase := time.Duration(h.Sum64() % uint64(period))
	return !from.Add(phase).Truncate(period).Equal(to.Add(phase).Truncate(period))
}

// isDamage reports whether an error means a bad file rather than a lack of resources.
func isDamage(err error) bool {
	return pebble.IsCorruptionError(err) || errors.Is(err, syscall.EIO) || errors.Is(err, iofs.ErrNotExist)
}

// borrowed is a file that ignores Close, because the owner closes the file.
type borrowed struct{ vfs.File }

func (borrowed) Close() error { return nil }

// read opens a table without the block cache, which would hide damage.
func (s *Scrubber) read(t table, use func(*sstable.Reader, sstable.Iterator) error) error {
	f, err := s.options.FS.Open(s.options.FS.PathJoin(s.dir, t.name))
	if err != nil {
		return err
	}
	defer f.Close()
	readable, err := sstable.NewSimpleReadable(borrowed{f})
	if err != nil {
		return err
	}
	r, err := sstable.NewReader(context.Background(), readable, s.options.MakeReaderOptions())
	if err != nil {
		return err
	}
	defer r.Close()
	it, err := r.NewIter(sstable.NoTransforms, t.keys.Start, t.keys.End, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	defer it.Close()
	return use(r, it)
}

// check reads a whole table. On failure, check returns the range between the last key that is readable from
// the start and the last key that is readable from the end.
func (s *Scrubber) check(ctx context.Context, t table) (pebble.KeyRange, error) {
	var last []byte
	first, failure := s.walk(ctx, t, true)
	keys := t.keys
	if failure != nil {
		last, _ = s.walk(ctx, t, false) // Reading backwards fails too, at the damaged block or a later one.
		if first != nil {
			keys.Start = first
		}
		if last != nil && bytes.Compare(last, keys.Start) >= 0 {
			keys.End = after(last)
		}
	}
	if first == nil {
		first = last
	}
	// Damage in the Bloom filter or the deletions of ranges and of range keys affects all keys of the table.
	if err := s.read(t, func(r *sstable.Reader, it sstable.Iterator) error {
		deletions, err := r.NewRawRangeDelIter(ctx, sstable.NoFragmentTransforms, sstable.NoReadEnv)
		if deletions != nil {
			deletions.Close()
		}
		if err != nil {
			return err
		}
		rangeKeys, err := r.NewRawRangeKeyIter(ctx, sstable.NoFragmentTransforms, sstable.NoReadEnv)
		if rangeKeys != nil {
			rangeKeys.Close()
		}
		if err == nil && first != nil {
			it.SeekPrefixGE(first, first, 0)
			err = it.Error()
		}
		return err
	}); err != nil {
		return t.keys, err
	}
	return keys, failure
}

// walk reads a table from one end, and returns the last readable key, or nil.
func (s *Scrubber) walk(ctx context.Context, t table, forward bool) (reached []byte, err error) {
	err = s.read(t, func(_ *sstable.Reader, it sstable.Iterator) error {
		begin := it.SeekGE(t.keys.Start, 0)
		step := it.Next
		if !forward {
			begin = it.SeekLT(t.keys.End, 0)
			step = it.Prev
		}
		for kv := begin; kv != nil && ctx.Err() == nil; kv = step() {
			if _, _, err := kv.Value(nil); err != nil {
				return err
			}
			reached = append(reached[:0], kv.K.UserKey...)
		}
		return it.Error()
	})
	return reached, err
}

// checkCuts reads the keys of a table that lie directly before and after a range.
func (s *Scrubber) checkCuts(t table, keys pebble.KeyRange) error {
	cuts := func(at []byte) bool { return bytes.Compare(t.keys.Start, at) < 0 && bytes.Compare(at, t.keys.End) < 0 }
	if !cuts(keys.Start) && !cuts(keys.End) {
		return nil
	}
	return s.read(t, func(_ *sstable.Reader, it sstable.Iterator) error {
		if cuts(keys.Start) {
			it.SeekLT(keys.Start, 0)
		}
		if it.Error() == nil && cuts(keys.End) {
			it.SeekGE(keys.End, 0)
		}
		return it.Error()
	})
}
