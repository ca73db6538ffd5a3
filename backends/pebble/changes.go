package pebble

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
)

// changeLog remembers which keys have changed in the keyspaces that are watched. The
// committer writes each change together with the version that it reports.
//
// Positions count the changes of the node. They begin anew at each start, far above the
// earlier ones. So a position that was lost, with an older copy of the disk or with the power,
// never becomes that of another change.
type changeLog struct {
	watching atomic.Int32 // number of keyspaces

	mu        sync.Mutex
	limit     int64 // in bytes
	keyspaces map[string]*watchedKeyspace
	last      uint64             // position of the newest change in a batch
	fresh     []*watchedKeyspace // with changes that are not durable yet
	periods   []period           // oldest first; the last one is the current
}

// watchedKeyspace is the log of one keyspace. Changes after since are remembered.
type watchedKeyspace struct {
	since   uint64
	written uint64        // newest change in a batch
	durable uint64        // newest change that may be shown
	asked   time.Time     // when somebody last asked
	changed chan struct{} // closed at the next change; nil without waiters
}

// period is a part of the log that is forgotten at once.
type period struct {
	began time.Duration
	last  uint64
	bytes int64
}

const (
	// changesPerMillisecond is more than a node can store.
	changesPerMillisecond = 1 << 20
	changePeriod          = time.Minute
	// changePeriods is how many periods fill the log, if it is limited by its size.
	changePeriods = 16
)

// changeKey returns the stored key of a change.
func changeKey(keyspace string, at uint64) []byte {
	key := append([]byte{nsChange}, keyspace...)
	return binary.BigEndian.AppendUint64(append(key, 0), at)
}

func watchKey(keyspace string) []byte { return append([]byte{nsWatch}, keyspace...) }

// appendChange appends the stored form of a change:
//
//	timestamp (8 bytes, big-endian) | incarnation of the writer (the same) | length of its id | id | key
func appendChange(dst []byte, c *coord.KeyChange) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.Version.Timestamp))
	dst = binary.BigEndian.AppendUint64(dst, c.Version.Writer.Incarnation)
	dst = append(dst, byte(len(c.Version.Writer.ID)))
	dst = append(dst, c.Version.Writer.ID...)
	return append(dst, c.Key...)
}

func decodeChange(b []byte) (c coord.KeyChange, err error) {
	if len(b) < 17 || len(b) < 17+int(b[16]) {
		return c, fmt.Errorf("decode change: %w: %d bytes", coord.ErrCorrupt, len(b))
	}
	id := 17 + int(b[16])
	c.Version.Timestamp = int64(binary.BigEndian.Uint64(b))
	c.Version.Writer = coord.Writer{ID: string(b[17:id]), Incarnation: binary.BigEndian.Uint64(b[8:])}
	c.Key = string(b[id:])
	return c, nil
}

// load begins the log of an incarnation.
func (l *changeLog) load(n *Node) error {
	l.limit, l.keyspaces, l.last = n.opts.MaxChangeBytes, map[string]*watchedKeyspace{}, n.incarnation*changesPerMillisecond
	bytes, err := n.db.EstimateDiskUsage([]byte{nsChange}, []byte{nsChange + 1})
	if err != nil {
		return fmt.Errorf("read the change log: %w", explain(err))
	}
	l.periods = []period{{last: l.last, bytes: int64(bytes)}}
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: []byte{nsWatch}, UpperBound: []byte{nsWatch + 1}})
	if err != nil {
		return fmt.Errorf("read the change log: %w", explain(err))
	}
	defer it.Close()
	for it.First(); it.Valid(); it.Next() {
		if len(it.Value()) != 8 {
			return fmt.Errorf("read the change log of %q: %w", it.Key()[1:], coord.ErrCorrupt)
		}
		keyspace, since := string(it.Key()[1:]), binary.BigEndian.Uint64(it.Value())
		last, err := n.lastChange(keyspace, since, l.last)
		if err != nil {
			return err
		}
		l.keyspaces[keyspace] = &watchedKeyspace{since: since, written: last, durable: last, asked: time.Now()}
	}
	l.watching.Store(int32(len(l.keyspaces)))
	return explain(it.Error())
}

// lastChange returns the position of a keyspace's newest change in (since, upTo], or since if there is none.
func (n *Node) lastChange(keyspace string, since, upTo uint64) (uint64, error) {
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: changeKey(keyspace, since+1), UpperBound: changeKey(keyspace, max(since, upTo)+1)})
	if err != nil {
		return 0, fmt.Errorf("read the change log: %w", explain(err))
	}
	defer it.Close()
	if !it.Last() {
		return since, explain(it.Error())
	}
	return binary.BigEndian.Uint64(it.Key()[len(it.Key())-8:]), nil
}

// add writes a change to the log of its keyspace, if that is watched. Only the committer
// calls it.
func (l *changeLog) add(b *batch, key *coord.Position, head *coord.Head) {
	if l.watching.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keyspaces[key.Keyspace]
	if k == nil {
		return
	}
	if k.written == k.durable {
		l.fresh = append(l.fresh, k)
	}
	l.last++
	k.written = l.last
	stored, value := changeKey(key.Keyspace, l.last), appendChange(nil, &coord.KeyChange{Key: key.Key, Version: head.Ballot()})
	b.set(stored, value)
	current := &l.periods[len(l.periods)-1]
	current.last = l.last
	current.bytes += int64(len(stored) + len(value))
}

// publish shows what was written, once it is durable.
func (l *changeLog) publish() {
	if l.watching.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.fresh {
		k.durable = k.written
		k.notify()
	}
	clear(l.fresh)
	l.fresh = l.fresh[:0]
}

func (k *watchedKeyspace) notify() {
	if k.changed != nil {
		close(k.changed)
		k.changed = nil
	}
}

func (l *changeLog) wakeAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.keyspaces {
		k.notify()
	}
}

// trim makes a batch remove what need not be remembered any more.
func (l *changeLog) trim(b *batch, now time.Duration) {
	if l.watching.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	current := &l.periods[len(l.periods)-1]
	if now-current.began < changePeriod && current.bytes < l.limit/changePeriods {
		return
	}
	l.periods = append(l.periods, period{began: now, last: l.last})
	size := int64(0)
	for _, p := range l.periods {
		size += p.bytes
	}
	forgotten := uint64(0)
	for len(l.periods) > 2 && (now-l.periods[1].began > coord.ChangeMemory || size > l.limit) {
		forgotten, size = l.periods[0].last, size-l.periods[0].bytes
		l.periods = l.periods[1:]
	}
	for keyspace, k := range l.keyspaces {
		if time.Since(k.asked) > coord.ChangeMemory {
			b.remove(watchKey(keyspace))
			k.dropUpTo(b, keyspace, k.written)
			delete(l.keyspaces, keyspace)
			k.notify()
			continue
		}
		if forgotten > k.since {
			l.forget(b, keyspace, k, forgotten)
		}
	}
	l.watching.Store(int32(len(l.keyspaces)))
}

// forget makes a batch remove a keyspace's changes up to a position. The last of them remains a
// valid position: nothing is missing after it.
func (l *changeLog) forget(b *batch, keyspace string, k *watchedKeyspace, upTo uint64) {
	since, err := b.node.lastChange(keyspace, k.since, upTo)
	if err != nil || since <= k.since {
		b.keep(err)
		return
	}
	b.set(watchKey(keyspace), binary.BigEndian.AppendUint64(nil, since))
	k.dropUpTo(b, keyspace, since)
}

// dropUpTo makes a batch delete the changes up to a position. Each range deletion begins where the previous
// deletion ended, because Pebble keeps n nested deletions of a memtable as n*n/2 fragments on the heap.
func (k *watchedKeyspace) dropUpTo(b *batch, keyspace string, upTo uint64) {
	if upTo > k.since {
		b.keep(b.DeleteRange(changeKey(keyspace, k.since+1), changeKey(keyspace, upTo+1), nil))
		k.since = upTo
	}
}

// clear forgets everything, because the disk was cleared.
func (l *changeLog) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.keyspaces {
		k.notify()
	}
	clear(l.keyspaces)
	l.watching.Store(0)
}

// watch begins to remember the changes of a keyspace. Only the committer calls it.
func (n *Node) watch(keyspace string) error {
	l := &n.changes
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.keyspaces[keyspace] != nil {
		return nil
	}
	l.last++
	b := n.newBatch()
	defer b.Close()
	b.set(watchKey(keyspace), binary.BigEndian.AppendUint64(nil, l.last))
	if err := b.commit(); err != nil {
		return err
	}
	l.keyspaces[keyspace] = &watchedKeyspace{since: l.last, written: l.last, durable: l.last, asked: time.Now()}
	l.watching.Store(int32(len(l.keyspaces)))
	return nil
}

// ask returns the log of a keyspace: where it begins and ends, and a channel that is closed
// at its next change. It reports false if the keyspace is not watched.
func (l *changeLog) ask(keyspace string) (since, end uint64, changed <-chan struct{}, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keyspaces[keyspace]
	if k == nil {
		return 0, 0, nil, false
	}
	k.asked = time.Now()
	if k.changed == nil {
		k.changed = make(chan struct{})
	}
	return k.since, k.durable, k.changed, true
}

// Changes implements coord.Replica.
func (n *Node) Changes(ctx context.Context, req coord.ChangesRequest) (page coord.ChangesPage, err error) {
	if req.Limit < 1 || req.Limit > coord.MaxScanPage || req.Keyspace == "" || strings.IndexByte(req.Keyspace, 0) >= 0 {
		return page, fmt.Errorf("%w: %w: changes of keyspace %q, limit %d", coord.ErrReplicaRejected, coord.ErrInvalidRequest, req.Keyspace, req.Limit)
	}
	timeout := time.NewTimer(req.Wait)
	defer timeout.Stop()
	for known := n.epoch.current.Load(); ; {
		if err := n.Unavailable(); err != nil {
			return page, err
		}
		if err := n.generation.check(req.Generation); err != nil {
			return page, err
		}
		epoch := n.epoch.current.Load() // before the end is known
		_, end, changed, ok := n.changes.ask(req.Keyspace)
		if !ok {
			if err := n.run(ctx, 0, func() error { return n.watch(req.Keyspace) }); err != nil {
				return page, fmt.Errorf("watch a keyspace: %w", err)
			}
			continue
		}
		if req.After == 0 || req.After == end && epoch != known {
			return coord.ChangesPage{Next: end, Epoch: epoch}, nil
		}
		if req.After != end {
			return n.changesAfter(&req, end, epoch)
		}
		select {
		case <-changed:
		case <-timeout.C:
			return coord.ChangesPage{Next: end, Epoch: epoch}, nil
		case <-n.stop:
		case <-ctx.Done():
			return page, fmt.Errorf("%w: wait for changes: %w", coord.ErrReplicaUnavailable, ctx.Err())
		}
	}
}

// changesAfter reads a page. The position that it begins after must be that of a change that is
// still there, or the beginning.
func (n *Node) changesAfter(req *coord.ChangesRequest, end, epoch uint64) (page coord.ChangesPage, err error) {
	n.content.RLock()
	defer n.content.RUnlock()
	forgotten := fmt.Errorf("%w: position %d of keyspace %q", coord.ErrChangesForgotten, req.After, req.Keyspace)
	if req.After > end {
		return page, forgotten
	}
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: changeKey(req.Keyspace, req.After), UpperBound: changeKey(req.Keyspace, end+1)})
	if err != nil {
		return page, fmt.Errorf("%w: read the change log: %w", coord.ErrReplicaUnavailable, explain(err))
	}
	defer it.Close()
	// What is removed from now on is still there for the iterator.
	since, _, _, ok := n.changes.ask(req.Keyspace)
	if !ok || req.After < since {
		return page, forgotten
	}
	more := it.First()
	if known := more && binary.BigEndian.Uint64(it.Key()[len(it.Key())-8:]) == req.After; known {
		more = it.Next()
	} else if req.After != since {
		return page, forgotten
	}
	page.Next, page.Epoch = end, epoch
	for ; more; more = it.Next() {
		if len(page.Changes) == req.Limit {
			page.Next, page.More = page.Changes[req.Limit-1].At, true
			break
		}
		change, err := decodeChange(it.Value())
		if err != nil {
			return coord.ChangesPage{}, err
		}
		change.At = binary.BigEndian.Uint64(it.Key()[len(it.Key())-8:])
		page.Changes = append(page.Changes, change)
	}
	if err := it.Error(); err != nil {
		return coord.ChangesPage{}, fmt.Errorf("%w: read the change log: %w", coord.ErrReplicaUnavailable, explain(err))
	}
	return page, nil
}
