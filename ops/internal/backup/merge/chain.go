package merge

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ring"
)

// Chain.Next returns at most partVersions versions, with at most partBytes of keys and values.
// A single larger version is returned alone.
const (
	PartVersions = 256
	PartBytes    = 512 << 10 // An import request, with version metadata, stays below the 1 MiB that proxies accept.
)

// Chain merges a full backup and the following incremental backups into one stream, which has one version of each
// key. In format 3 the last file that has the key wins, because a higher version in an earlier file may never have
// taken effect. In format 2 the highest version wins. All files sort tenants by id and keys by token, so Chain reads
// the files side by side and keeps one block of each file in memory.
type Chain struct {
	files []*cursor
	open  []*cursor // open lists the backup files that have keys of the tenant being read, newest first.
}

// NewChain merges backup files, which must be valid: a full backup, and then its incremental backups in order.
func NewChain(files ...format.Blocks) *Chain {
	c := new(Chain)
	for _, f := range files {
		c.files = append(c.files, &cursor{r: f})
	}
	return c
}

// Tenant advances to a tenant of the newest backup, and returns the tenant's settings. Callers must ask in id order.
func (c *Chain) Tenant(id string) (*format.Tenant, error) {
	c.open = c.open[:0]
	for _, f := range slices.Backward(c.files) {
		if err := f.seek(id); err != nil {
			return nil, err
		}
		named := f.tenant != nil && f.tenant.ID == id
		if !named && f.r.Contents().Sparse && !slices.Contains(f.r.Contents().Deleted, id) {
			continue // The tenant is unchanged in this backup.
		}
		if !named || (len(c.open) > 0 && !f.tenant.Same(c.open[0].tenant)) {
			break // This backup has no such tenant, or a former one with the same id.
		}
		c.open = append(c.open, f)
		if f.tenant.Whole {
			break
		}
	}

	if len(c.open) == 0 {
		return nil, fmt.Errorf("the backup does not contain tenant %q, or not in the order of ids", id)
	}
	return c.open[0].tenant, nil
}

// Settings returns the settings of the current tenant.
func (c *Chain) Settings() *format.Tenant { return c.open[0].tenant }

// Whole reports whether one of the incremental files has all keys of the current tenant; see format.Tenant.Whole.
func (c *Chain) Whole() bool { return c.open[len(c.open)-1].tenant.Whole }

// Next returns the next versions of the current tenant. An empty result marks the end of the tenant.
func (c *Chain) Next() (part []*format.Version, err error) {
	for size := int64(0); len(part) < PartVersions; {
		f, err := c.least()
		if err != nil || f == nil {
			return part, err
		}
		v := f.rest[0]
		size += format.Weight(v)
		if size > PartBytes && len(part) > 0 {
			break
		}
		part = append(part, v)
		f.take()
	}
	return part, nil
}

// least returns the file with the next key in token order. Of that key, all other versions are skipped.
func (c *Chain) least() (least *cursor, err error) {
	for _, f := range c.open {
		if err := f.fill(); err != nil {
			return nil, err
		}
		if f.unordered && len(c.open) > 1 {
			return nil, fmt.Errorf("the keys of tenant %q are out of order; only the full backup can be restored",
				f.tenant.ID)
		}
		if len(f.rest) == 0 {
			continue
		}
		order := -1
		if least != nil {
			order = f.compare(least)
		}
		if order == 0 && f.r.Contents().Moment != 0 {
			f.take()
		} else if order == 0 {
			newer, err := isNewer(f.rest[0], least.rest[0])
			if err != nil {
				return nil, err
			}
			if newer {
				f, least = least, f
			}
			f.take()
		} else if order < 0 {
			least = f
		}
	}
	return least, nil
}

func isNewer(v, than *format.Version) (bool, error) {
	head, _, err := headcodec.DecodeHead(v.Head, nil)
	if err != nil {
		return false, err
	}
	other, _, err := headcodec.DecodeHead(than.Head, nil)
	return head.Compare(&other) > 0, err
}

// cursor is the read position in one backup file.
type cursor struct {
	r      format.Blocks
	tenant *format.Tenant // tenant is the tenant that the cursor is in.
	ended  bool           // ended is set once the backup file has no more blocks of the current tenant.
	rule   ring.PartitionRule
	rest   []*format.Version
	token  ring.Token // token is the ring token of the next unread key, rest[0].
	// unordered is set once a token of the current tenant was lower than the one before.
	unordered bool
}

// seek advances to the first tenant whose id is at least id. At the end of the file, f.tenant becomes nil.
func (f *cursor) seek(id string) error {
	for f.tenant == nil || f.tenant.ID < id {
		block, err := f.r.Next()
		if err == io.EOF {
			f.tenant = nil
			return nil
		}
		if err != nil {
			return err
		}
		if block.Kind == format.KindTenant {
			*f = cursor{r: f.r, tenant: block.Tenant}
			if f.rule, err = ring.ParsePartitionRule(f.tenant.PartitionBy); err != nil {
				return err
			}
		}
	}
	return nil
}

// fill reads the next versions of the tenant, if there are more.
func (f *cursor) fill() error {
	for len(f.rest) == 0 && !f.ended {
		block, err := f.r.Next()
		if err != nil {
			return err
		}
		f.ended = block.Kind == format.KindTenantEnd
		if !f.ended {
			f.continueWith(block.Versions.Versions)
		}
	}
	return nil
}

// compare orders two cursors by their next keys, which must exist.
func (f *cursor) compare(other *cursor) int {
	return cmp.Or(cmp.Compare(f.token, other.token), strings.Compare(f.rest[0].Key, other.rest[0].Key))
}

func (f *cursor) isAt(key string) bool { return len(f.rest) > 0 && f.rest[0].Key == key }

func (f *cursor) take() { f.continueWith(f.rest[1:]) }

func (f *cursor) continueWith(rest []*format.Version) {
	f.rest = rest
	if len(rest) > 0 {
		token := ring.Partitioner{Tenant: f.tenant.ID, Rule: f.rule}.Token(rest[0].Key)
		f.unordered = f.unordered || token < f.token
		f.token = token
	}
}
