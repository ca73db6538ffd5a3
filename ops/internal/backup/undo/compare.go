package undo

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// excerptedKeys is how many differences get excerpts, and so can become examples.
const excerptedKeys = 100

// difference is a selected key whose content differs between the two backups.
type difference struct {
	Change   *pb.UndoChange
	Conflict string // Conflict says why the key must not be written, if that is known without the cluster.
	From, To string // From and To are excerpts, or empty.
}

// compare stores the differences, in batches that each fit a request. What has expired by now counts as absent.
func (u *job) compare(ctx context.Context, now time.Time) error {
	var compared atomic.Int64
	defer u.reporter.Show(progress.Func(func() string {
		return "comparing the backups: " + human.Count(compared.Load(), "key")
	}))()
	pair, err := openPair(u.from, u.to, u.opts.Tenant)
	if err != nil {
		return err
	}

	var batch []difference
	size := 0
	for {
		key, from, to, err := pair.Next(now)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if key == "" {
			break
		}
		compared.Add(1)
		if from.Equals(&to) || !u.filter(key, &to) {
			continue
		}

		// The later value is not sent, but counts because the coordinator reads it.
		d := u.describe(key, &from, &to)
		cost := d.Change.SizeVT() + len(to.GetValue())
		if len(batch) == merge.PartVersions || (len(batch) > 0 && size+cost > merge.PartBytes) {
			if err := u.differences.add(batch); err != nil {
				return err
			}
			batch = nil
			size = 0
		}
		batch = append(batch, d)
		size += cost
	}
	if len(batch) == 0 {
		return nil
	}
	return u.differences.add(batch)
}

// filter counts a key that differs, and reports whether the options select it.
func (u *job) filter(key string, to *merge.Content) bool {
	db, name, _ := keyname.Parse(key)
	selected := len(u.opts.Prefixes) == 0 || slices.ContainsFunc(u.opts.Prefixes, func(prefix string) bool {
		return db == 0 && strings.HasPrefix(name, prefix)
	})
	if u.keys != nil {
		if u.keys.names(key) {
			u.result.Unchanged--
		} else if !u.keys.namesVersion(key, to.Decoded.Change()) {
			selected = false
		}
	}

	if selected {
		u.selected++
	} else {
		u.result.Excluded++
	}
	return selected
}

// describe returns the difference of a selected key.
func (u *job) describe(key string, from, to *merge.Content) (d difference) {
	switch unnamed := u.keys != nil && !u.keys.permits(key, to.Decoded.Change()); {
	case mayHaveFailed(from, to):
		d.Conflict = failedRequest
	case unnamed && to.GetUndecided():
		d.Conflict = inFlight
	case unnamed:
		d.Conflict = otherVersion
	}

	sum := sha256.Sum256(to.GetValue())
	d.Change = &pb.UndoChange{
		Key: key, FromHead: from.GetHead(), FromValue: from.GetValue(),
		ToHead: to.GetHead(), ToUndecided: to.GetUndecided(), ToSha256: sum[:], Keep: d.Conflict != "",
	}
	d.Change = proto.CloneOf(d.Change) // A batch must not keep a block of the backup in memory for each key.

	if u.selected <= excerptedKeys {
		a, b := excerpts(readable(from.Decoded.Type, from.GetValue()), readable(to.Decoded.Type, to.GetValue()))
		d.From = annotate(from, a)
		d.To = annotate(to, b)
	}
	return d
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

func openPair(from, to []*source.File, tenant string) (*merge.Pair, error) {
	var cursors merge.Cursors
	earlier, err := cursors.Open(from, tenant)
	if err != nil {
		return nil, err
	}
	later, err := cursors.Open(to, tenant)
	if err != nil {
		return nil, err
	}
	return merge.NewPair(earlier, later), nil
}
