package undo

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// difference is a selected key whose content in the second backup is not the one that it should have.
type difference struct {
	Change   *pb.UndoChange
	Reason   string // Reason is what to report if the key conflicts.
	NoTarget bool   // NoTarget is set if the content that the key should have is unknown.
	Doubtful bool   // Doubtful is set if the earlier content in Change may not be that of the last good write.
	Expires  bool   // Expires is set if the earlier value expires, at a time after the first backup.
	From, To string // From and To are excerpts.
	// AbsentFrom is when the key has a value in neither backup any more, in Unix nanoseconds, or 0 for never.
	AbsentFrom int64

	LaterWriter  string          // LaterWriter is what to report if the key has the earlier content already.
	Transactions []transactionID // Transactions has those that the undo of the key takes back.

	// Takes and Frees have the hashes of the unique values that the undo gives to the key, and takes from it.
	Takes, Frees []uint64
	Bytes        int // Bytes is what the difference counts towards merge.PartBytes.

	Action Action // Action is empty until the coordinator has decided the key.
}

// comparison finds the differences of one tenant, and stores them in batches that each fit a request.
type comparison struct {
	*job
	tenant *tenant
	batch  []difference
	bytes  int
}

// compare reads a tenant in both backups. What has expired by now counts as absent.
func (u *job) compare(ctx context.Context, t *tenant, cursors *merge.Cursors) error {
	var compared atomic.Int64
	defer u.reporter.Show(progress.Func(func() string {
		return fmt.Sprintf("comparing the backups of %s: %s", human.Text(t.Tenant), human.Count(compared.Load(), "key"))
	}))()
	pair, err := u.openPair(cursors, t)
	if err != nil {
		return err
	}

	c := &comparison{job: u, tenant: t}
	t.start = u.differences.size
	t.undone = coord.UndonePeriod{From: u.report.Start.UnixNano(), To: u.report.End.UnixNano()}
	add := c.addChanged
	if u.log != nil {
		add = c.addWritten
	} else if u.keys != nil {
		t.Unchanged = int64(len(u.keys.keys)) // addChanged subtracts each key that differs.
	}
	for {
		key, from, to, err := pair.Next(u.now)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if key == "" {
			break
		}
		if coord.IsBackedUpRecord(key) {
			continue // An undone request must not take effect again when it is retried.
		}
		compared.Add(1)
		if err := add(key, &from, &to); err != nil {
			return err
		}
	}

	// A key that neither backup has may still have lost a good value in between.
	if u.log != nil {
		for _, key := range slices.Sorted(maps.Keys(u.log.histories[t.Tenant])) {
			if err := c.addWritten(key, new(merge.Content), new(merge.Content)); err != nil {
				return err
			}
		}
	}
	return c.flush()
}

// addChanged returns a key to the first backup, if the key differs and the filters select it.
func (c *comparison) addChanged(key string, from, to *merge.Content) error {
	named := c.keys != nil && c.keys.names(key)
	selected := c.opts.selects(key) && (c.keys == nil || named)
	if selected && c.isAfterStart(from) {
		c.report.Earlier++
	}
	if from.Equals(to) {
		return nil
	}
	if named {
		c.tenant.Unchanged--
	}
	if !selected {
		c.tenant.Excluded++
		return nil
	}

	conflict := c.doubtOfKeys(key, from, to)
	if mayHaveFailed(from, to) {
		conflict = failedRequest
	}
	d := c.describe(key, from, to, conflict)
	d.Doubtful = conflict == failedRequest || c.hasUnnamedVersion(key, from)
	d.Transactions = []transactionID{unknownTransaction}
	if conflict == "" && c.report.mayBeOutside(&from.Decoded, &to.Decoded) {
		c.tenant.Outside++
	}
	return c.add(d, to)
}

// isAfterStart reports whether the first backup holds a write from after Options.Start, which lies in the same second.
func (c *comparison) isAfterStart(from *merge.Content) bool {
	start := c.opts.Start
	return !start.IsZero() && start.Before(c.report.From) && from.Decoded.Change().Timestamp >= start.UnixNano()
}

// hasUnnamedVersion reports whether a backup in between holds a version that Options.KeyFiles do not call bad.
func (c *comparison) hasUnnamedVersion(key string, from *merge.Content) bool {
	return c.keys != nil && c.keys.hasStranger(key, from.Decoded.Change())
}

// doubtOfKeys says why the versions in Options.KeyFiles forbid the undo of a key, or returns "".
func (c *comparison) doubtOfKeys(key string, from, to *merge.Content) string {
	if c.keys == nil {
		return ""
	}
	switch permitted := c.keys.permits(key, to.Decoded.Change()); {
	case !permitted && to.GetUndecided():
		return inFlight
	case !permitted:
		return otherVersion
	case c.hasUnnamedVersion(key, from):
		return otherBetween
	}
	return ""
}

// addWritten returns a key to its last version before the subject's first write, if the subject wrote it. It uses up
// the key's history.
func (c *comparison) addWritten(key string, from, to *merge.Content) error {
	if err := c.tenant.checkNative(to.Decoded.Change()); err != nil {
		return err
	}
	id := c.tenant.Tenant
	h := c.log.histories[id][key]
	delete(c.log.histories[id], key)
	if h == nil && to.Decoded.Change() != from.Decoded.Change() {
		c.log.countIfUnexplained(id, to.Version, to.Decoded.Change())
	}

	v := verdict{untouched: true}
	if h != nil && (c.keys == nil || c.keys.names(key)) {
		v = h.judge(from, to, c.report.From, c.report.To)
		c.report.Earlier += v.earlier
		c.report.Later += v.later
	}
	if v.untouched {
		if h != nil && h.hasStranger(from, to) {
			c.report.Unexplained++
		}
		if !from.Equals(to) {
			c.tenant.Excluded++
		}
		return nil
	}
	if v.conflict != "" && !v.proven {
		return c.addConflict(key, to, &v)
	}
	return c.addWithTarget(key, from, to, h, &v)
}

// addWithTarget continues addWritten for a key whose target some backup holds.
func (c *comparison) addWithTarget(key string, from, to *merge.Content, h *history, v *verdict) error {
	target, err := c.contentOf(v.target, from)
	if err != nil {
		return err
	}

	last := to.Decoded.Change()
	lastUnexplained := last != coord.ChangeID{} && h.find(last) == nil
	switch {
	case v.conflict != "":
	case target.Equals(to) && (!v.unexplained || lastUnexplained):
		// The subject has stored what was there, or an undo, which leaves no line, has preceded the second backup.
		c.tenant.Unchanged++
		return nil
	case lastUnexplained && to.GetUndecided():
		v.conflict = inFlight
	case v.unexplained:
		v.conflict = unexplained
	}
	if !v.proven {
		return c.addConflict(key, to, v)
	}

	// With a conflict, the coordinator never writes the key, but still says whether it has the target's content.
	d := c.describe(key, target, to, cmp.Or(v.conflict, c.doubtOfKeys(key, from, to)))
	d.Transactions = v.transactions
	sinceBackup := h.laterWrite(last)
	if sinceBackup != nil && !d.Change.Keep {
		d.Reason = fmt.Sprintf(changedSinceBy, sinceBackup)
	}

	// A value may have returned by chance, as a counter's does. An absent key has nothing to check, unless the subject
	// has deleted what another writer had put there.
	switch later := cmp.Or(v.overwriter, sinceBackup); {
	case !target.Live && !v.endsBad:
	case later != nil:
		d.LaterWriter = later.String()
	case v.unexplained:
		d.LaterWriter = unknownWriter
	}
	return c.add(d, to)
}

// contentOf returns the content of a write that a backup in between holds, or first if the write is nil.
func (c *comparison) contentOf(w *write, first *merge.Content) (*merge.Content, error) {
	if w == nil {
		return first, nil
	}
	v, err := c.log.contents.at(w.content)
	if err != nil {
		return nil, err
	}
	head, _, err := headcodec.DecodeHead(v.Head, nil)
	return &merge.Content{Version: v, Decoded: head, Live: head.Live(c.now)}, err
}

// addConflict adds a key that conflicts whatever its present content is.
func (c *comparison) addConflict(key string, to *merge.Content, v *verdict) error {
	change := &pb.UndoChange{Key: key, Keep: true}
	return c.add(difference{Change: change, Reason: v.conflict, NoTarget: true, Transactions: v.transactions}, to)
}

// describe returns the difference that takes a key back from the content to to the content from. A conflict, unless
// empty, says why the key must not be written.
func (c *comparison) describe(key string, from, to *merge.Content, conflict string) difference {
	sum := sha256.Sum256(to.GetValue())
	change := &pb.UndoChange{
		Key: key, FromHead: from.GetHead(), FromValue: from.GetValue(),
		ToHead: to.GetHead(), ToUndecided: to.GetUndecided(), ToSha256: sum[:], Keep: conflict != "",
	}
	a, b := excerpts(readable(from.Decoded.Type, from.GetValue()), readable(to.Decoded.Type, to.GetValue()))
	takes, frees := c.uniqueEffects(key, from, to)
	return difference{
		Takes:   takes,
		Frees:   frees,
		Change:  proto.CloneOf(change), // A batch must not keep a block of the backup in memory for each key.
		Reason:  cmp.Or(conflict, changedSince),
		Expires: from.Decoded.Expires > c.report.From.UnixNano(),
		From:    annotate(from, a),
		To:      annotate(to, b),

		AbsentFrom: absentFrom(from, to),
	}
}

// add puts a difference into the batch. The later value is not sent, but counts because the coordinator reads it.
func (c *comparison) add(d difference, to *merge.Content) error {
	d.Bytes = d.Change.SizeVT() + len(to.GetValue()) + transactionBytes*len(d.Transactions)
	if len(c.batch) == merge.PartVersions || c.bytes+d.Bytes > merge.PartBytes {
		if err := c.flush(); err != nil {
			return err
		}
	}
	c.batch = append(c.batch, d)
	c.bytes += d.Bytes
	c.tenant.selected++
	c.tenant.bytes += d.Change.SizeVT()
	if !d.Change.Keep {
		c.tenant.noteUndone(to.Decoded.Change())
	}
	return nil
}

func (c *comparison) flush() (err error) {
	if len(c.batch) > 0 {
		err = c.differences.add(c.batch)
	}
	c.tenant.end = c.differences.size
	c.batch = nil
	c.bytes = 0
	return err
}

// mayHaveFailed reports whether a later backup suggests that c never took effect.
func mayHaveFailed(c, later *merge.Content) bool {
	if later.Decoded.Change() == (coord.ChangeID{}) {
		// Either the creation of the key has failed, or its tombstone was collected.
		return c.GetUndecided()
	}
	return later.Decoded.Origin() < c.Decoded.Origin()
}

// annotate completes an excerpt of the value for display.
func annotate(c *merge.Content, excerpt string) string {
	switch {
	case !c.Live && c.Decoded.Expires != 0:
		return "(expired)"
	case !c.Live:
		return "(absent)"
	case c.Decoded.Expires != 0:
		return excerpt + ", expires at " + human.Time(c.Decoded.Expires/int64(time.Second))
	}
	return excerpt
}

// openPair opens a tenant in both backups. A tenant that was created in between has no keys in the first.
func (u *job) openPair(cursors *merge.Cursors, t *tenant) (_ *merge.Pair, err error) {
	var earlier *merge.Chain
	if t.created.IsZero() {
		if earlier, err = cursors.Open(u.from, t.Tenant); err != nil {
			return nil, err
		}
	}
	later, err := cursors.Open(u.to, t.Tenant)
	if err != nil {
		return nil, err
	}
	return merge.NewPair(earlier, later), nil
}

// checkNative fails if a new tenant has a version that is older than the tenant. A restore has then brought keys
// without lines, which the subject would seem to have created.
func (t *tenant) checkNative(version coord.ChangeID) error {
	if version != (coord.ChangeID{}) && time.Unix(0, version.Timestamp).Add(clockSlack).Before(t.created) {
		return fmt.Errorf("tenant %q was restored after the first backup; give a later -from", t.Tenant)
	}
	return nil
}
