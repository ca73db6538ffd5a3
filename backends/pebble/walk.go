package pebble

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/collect"
)

const (
	// maxWalkTime ends a walk, so that other scans get the slot.
	maxWalkTime = 50 * time.Millisecond
	// The time is read after so many rows, or bytes.
	rowsPerTick, bytesPerTick = 64, 64 << 10
	// foreignRows is how many rows of other parts a walk may pass for each name of its budget.
	foreignRows = 4
	// After a value that is not cached, a walk reads up to so many rows and bytes at once.
	rowsAhead, bytesAhead = 64, 1 << 20
)

// walker passes the rows of one coord.Walk to a collector.
type walker struct {
	*coord.Walk
	ctx       context.Context
	records   *records
	view      *view
	rows      *coord.Rows
	share     coord.Share
	at        time.Time
	collector *collect.Collector
	out       *coord.Walked
	// skip, unless nil, makes the source pass over a folder.
	skip func(folder string)

	began    time.Time
	ticks    int
	visits   int  // visits counts the rows of all parts.
	listed   int  // listed is the size of out.Expired and out.Dead.
	stopped  bool // stopped is set once the walk takes no further row.
	deadRun  []coord.SettledVersion
	inRun    bool // inRun is set while the dead names are worth a report.
	waiting  []waitingRow
	waitSize int

	value []byte // value is a reusable buffer.
	row   collect.Row
}

// waitingRow is a row that the walk has read ahead.
type waitingRow struct {
	at  coord.Position
	rec record
	err error
}

// walk adds the result of one budget to out. The caller has a scan slot.
func (n *Node) walk(
	ctx context.Context, v *view, rows coord.Rows, reverse bool, walk *coord.Walk, out *coord.Walked,
) error {
	collector, err := collect.New(&walk.Selection, rows.Prefix)
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	rows.Keyspace = v.keyspace
	w := &walker{
		Walk: walk, ctx: ctx, records: n.records, view: v, rows: &rows, at: time.Unix(0, walk.At),
		share: coord.Share{Division: v.division, Parts: walk.Executes}, collector: collector, out: out,
		began: time.Now(),
	}

	out.Ended = true
	if err := n.feed(w, reverse); err != nil {
		return err
	}
	if err := w.catchUp(); err != nil {
		return err
	}

	collector.Finish(out)
	out.Complete = out.Ended || collector.Complete()
	out.Work.Names += out.Rows + max(len(rows.Fixed)-1, 0) // Each further alternative costs a seek.
	out.Work.Bytes += collector.Spent()
	if walk.Sorts && !out.Ended {
		return nil // Later rows may replace all of these.
	}
	return w.loadShown()
}

// visit is the visitor of the walk's source. The key of at is the name of a row.
func (w *walker) visit(at coord.Position, rec *record) (more bool, err error) {
	w.visits++
	if !w.share.Has(at.Token) {
		return w.passForeign(at.Key)
	}
	if len(w.waiting) == 0 && w.readCached(at, rec) {
		return w.judge(at, rec), w.tick()
	}

	w.waiting = append(w.waiting, waitingRow{at: at, rec: *rec, err: errNotRead})
	w.waitSize += rec.size
	left := coord.Work{Names: w.Budget.Names - w.spentNames(), Bytes: w.Budget.Bytes - w.spentBytes()}
	if len(w.waiting) < min(rowsAhead, left.Names) && w.waitSize < min(bytesAhead, left.Bytes) {
		return true, nil
	}
	err = w.catchUp()
	return w.out.Ended, err
}

// passForeign passes over a row for which another node is the executor.
func (w *walker) passForeign(name string) (more bool, err error) {
	if w.visits < foreignRows*w.Budget.Names+rowsPerTick {
		return true, nil
	}
	if err := w.catchUp(); err != nil {
		return false, err
	}
	if !w.stopped {
		w.out.Last = name
	}
	w.out.Ended = false
	return false, nil
}

// readCached gives a row its value if the collector needs that, and reports false if only the disk has it.
func (w *walker) readCached(at coord.Position, rec *record) bool {
	w.row = collect.Row{Name: at.Key, Head: &rec.head}
	if rec.loaded || w.stopped || !rec.head.Live(w.at) || !w.collector.Reads(&w.row) {
		return true
	}
	w.value, rec.loaded = w.records.cache.appendValue(w.value[:0], new(keyOfItem(at)), rec.size, w.view.unchangedSince)
	rec.value = w.value
	return rec.loaded
}

// catchUp reads the values of the waiting rows concurrently, and judges the rows.
func (w *walker) catchUp() error {
	waiting := w.waiting
	if len(waiting) == 0 {
		return nil
	}
	w.waiting = waiting[:0]
	w.waitSize = 0

	readConcurrently(len(waiting), func(i int, buffer *[]byte) {
		var err error
		if row := &waiting[i]; !row.rec.loaded && row.rec.head.Live(w.at) {
			row.rec.value, err = w.valueOf(keyOfItem(row.at), row.rec.size, buffer)
		}
		waiting[i].err = err
	})
	for i := range waiting {
		row := &waiting[i]
		if row.err != nil {
			return row.err
		}
		more := w.judge(row.at, &row.rec)
		if err := w.tick(); err != nil || !more {
			return err
		}
	}
	return nil
}

// valueOf returns a copy of a key's value. Any goroutine may call it.
func (w *walker) valueOf(key coord.Position, size int, buffer *[]byte) ([]byte, error) {
	if value, cached := w.records.cache.appendValue(nil, &key, size, w.view.unchangedSince); cached {
		return value, nil
	}
	return w.records.valueIn(w.view, &key, buffer)
}

// judge takes a row. A walk ends only at the row after its last, so that the one with the very last row has Ended.
func (w *walker) judge(at coord.Position, rec *record) (more bool) {
	out := w.out
	if w.stopped {
		out.Ended = false
		return false
	}
	out.Last = at.Key
	out.Rows++
	out.Work.Bytes += len(at.Key)

	head := &rec.head
	if head.Lock != nil && len(w.rows.Keys) > 0 {
		v := coord.LogVersion(at.Key, head)
		out.Locks = append(out.Locks, coord.LockedVersion{
			Key: at.Key, Part: w.view.division.PartOf(at.Token), Timestamp: v.Timestamp, Value: v.Value, Lock: v.Lock,
		})
	}
	if head.Live(w.at) {
		w.takeLive(at, rec)
	} else if head.Exists() {
		w.passDead(keyOfItem(at), head)
	}

	givesUp := w.GivesUpAfter > 0 && out.Rows >= max(w.GivesUpAfter, 2*w.collector.Matches())
	usedUp := w.spentNames() >= w.Budget.Names || w.spentBytes() >= w.Budget.Bytes
	w.stopped = givesUp || usedUp || w.collector.Complete() || w.collector.Heavy() || w.listed > maxExpiredBytes
	return true
}

func (w *walker) spentNames() int { return w.out.Rows + w.out.Reads*coord.NamesPerOperation }

func (w *walker) spentBytes() int { return w.out.Work.Bytes + w.collector.Spent() }

// tick ends a walk that has had its time, and fails if the caller has left.
func (w *walker) tick() error {
	ticks := w.out.Rows/rowsPerTick + w.spentBytes()/bytesPerTick
	if ticks == w.ticks {
		return nil
	}
	w.ticks = ticks
	w.stopped = w.stopped || time.Since(w.began) > maxWalkTime
	return w.ctx.Err()
}

func (w *walker) takeLive(at coord.Position, rec *record) {
	w.endDeadRun()
	if expires := rec.head.Expires; expires != 0 {
		w.out.NextExpiry = min(expires, cmp.Or(w.out.NextExpiry, expires))
	}
	w.row = collect.Row{Name: at.Key, Token: at.Token, Head: &rec.head, Size: rec.size, Value: rec.value}
	if w.Crowded || (rec.size > coord.ShortValueBytes && w.collector.Reads(&w.row)) {
		w.out.Reads++
	}
	w.collector.Add(&w.row)

	// One live key shows that its folder exists.
	if folder := coord.Folder(at.Key, w.rows.Prefix, w.Delimiter); folder != "" && w.skip != nil {
		w.skip(folder)
	}
}

// passDead notes a tombstone or an expired version.
func (w *walker) passDead(key coord.Position, head *coord.Head) {
	if !head.Tombstone {
		w.out.Expired = append(w.out.Expired, expiredVersion(key, head))
		w.listed += expiredBytes + len(key.Key)
	}
	if w.DeadRun == 0 || coord.IsPlaceholder(key.Key, head) {
		return
	}
	if head.Lock != nil || head.Expires > w.Passed {
		w.endDeadRun()
		return
	}

	w.deadRun = append(w.deadRun, coord.SettledVersion{Key: key.Key, Checksum: coord.VersionChecksum(key.Key, head)})
	w.listed += len(key.Key)
	w.inRun = w.inRun || len(w.deadRun) >= w.DeadRun
	if w.inRun {
		w.out.Dead = append(w.out.Dead, w.deadRun...)
		w.deadRun = w.deadRun[:0]
	}
}

func (w *walker) endDeadRun() {
	w.deadRun = w.deadRun[:0]
	w.inRun = false
}

// loadShown gives the matches after the offset their values, as far as those fit into the page and the response.
func (w *walker) loadShown() error {
	matches := w.out.Matches
	if !w.OmitsOffset {
		matches = matches[min(w.Offset, len(matches)):]
	}

	var unread []*coord.Match
	var shownBytes, valueBytes int
	for i := range matches {
		m := &matches[i]
		shownBytes += w.BytesOf(m, w.rows.Prefix)
		if !w.Shows(m, w.rows.Prefix) {
			continue
		}
		valueBytes += m.Size
		if valueBytes > w.ValueBytes || (i > 0 && shownBytes > w.MaxBytes) {
			break
		}
		if m.Size > coord.ShortValueBytes && !w.Documents { // Otherwise the tenant has paid for parsing it.
			if i > 0 && w.spentNames() >= w.Budget.Names {
				break
			}
			w.out.Reads++
		}
		key := w.keyOf(m)
		m.Value, m.Valued = w.records.cache.appendValue(nil, &key, m.Size, w.view.unchangedSince)
		if !m.Valued {
			unread = append(unread, m)
		}
	}

	errs := slices.Repeat([]error{errNotRead}, len(unread))
	readConcurrently(len(unread), func(i int, buffer *[]byte) {
		m := unread[i]
		m.Value, errs[i] = w.records.valueIn(w.view, new(w.keyOf(m)), buffer)
		m.Valued = true
	})
	return cmp.Or(errs...)
}

func (w *walker) keyOf(m *coord.Match) coord.Position {
	return coord.Position{Token: m.Token, Keyspace: w.view.keyspace, Key: m.Key()}
}
