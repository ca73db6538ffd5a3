package restore

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
)

// changes yields the versions that take a tenant from a restored backup to a later one.
type changes struct {
	ctx  context.Context
	pair *merge.Pair
	now  time.Time // now is the moment of the later backup.
	// complete is set if the later files have all keys of the tenant. Otherwise a key that they lack is unchanged.
	complete bool
	held     *format.Version // held did not fit into the previous part.
}

// Next is like Chain.Next.
func (c *changes) Next() (part []*format.Version, err error) {
	for size := int64(0); len(part) < merge.PartVersions; {
		for c.held == nil {
			key, from, to, err := c.pair.Next(c.now)
			if err = cmp.Or(err, c.ctx.Err()); err != nil || key == "" {
				return part, err
			}
			c.held = c.between(&from, &to)
		}
		size += format.Weight(c.held)
		if size > merge.PartBytes && len(part) > 0 {
			break
		}
		part = append(part, proto.CloneOf(c.held)) // A part must not keep a block in memory for each key.
		c.held = nil
	}
	return part, nil
}

// between returns the version to send for a key, or nil.
func (c *changes) between(from, to *merge.Content) *format.Version {
	switch {
	case from.Version == nil, to.Decoded.Origin() > from.Decoded.Origin():
		return to.Version
	case to.Version == nil && !c.complete, from.Equals(to):
		return nil
	}

	// The restored version has failed, or the tombstone after it was collected. A restore never replaces a newer
	// version, so the later content is dated directly after the restored one. It still yields to every later write.
	head := coord.Head{
		Timestamp: from.Decoded.Origin() + 1, Writer: from.Decoded.Writer, Clock: from.Decoded.Clock, Tombstone: true,
	}
	v := &format.Version{Key: from.Key}
	if to.Live && to.Decoded.Live(time.Unix(0, head.Timestamp)) {
		head.Tombstone = false
		head.Type = to.Decoded.Type
		head.Expires = to.Decoded.Expires
		v.Value = to.Value
	}
	v.Head = headcodec.AppendHead(nil, &head)
	return v
}
