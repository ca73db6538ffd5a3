package merge

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
)

// Content is a key in one backup. It is zero if the backup lacks the key.
type Content struct {
	*format.Version
	Decoded coord.Head // Decoded is the decoded Version.Head.
	Live    bool       // Live is set if the version has a value that has not expired.
}

// Equals compares existence, type, expiry and value.
func (c *Content) Equals(other *Content) bool {
	if !c.Live || !other.Live {
		return c.Live == other.Live
	}
	return c.Decoded.Type == other.Decoded.Type && c.Decoded.Expires == other.Decoded.Expires &&
		bytes.Equal(c.Value, other.Value)
}

// Pair reads one tenant of two chains side by side. A file that is in both chains is read once.
type Pair struct {
	from, to []*cursor // Each has the files with keys of the tenant, newest first.
	all      []*cursor
}

// NewPair returns a pair for the current tenant of two chains, which must come from one Cursors. A nil from stands
// for a backup without keys.
func NewPair(from, to *Chain) *Pair {
	p := &Pair{to: slices.Clone(to.open)}
	if from != nil {
		p.from = slices.Clone(from.open)
	}
	p.all = slices.Clone(p.from)
	for _, f := range p.to {
		if !slices.Contains(p.from, f) {
			p.all = append(p.all, f)
		}
	}
	return p
}

// Cursors keeps one read position in each file, so that chains can share files. The zero value is ready for use.
type Cursors struct{ of map[*source.File]*cursor }

// Open returns the chain of the files, at a tenant. Callers must ask for the tenants in id order.
func (c *Cursors) Open(files []*source.File, tenant string) (*Chain, error) {
	if c.of == nil {
		c.of = map[*source.File]*cursor{}
	}
	chain := new(Chain)
	for _, b := range files {
		if !b.Selects(tenant) {
			// The file would seem to leave the tenant unchanged, and the chain would yield outdated values.
			return nil, fmt.Errorf("%s was not opened for tenant %q", b.Path, tenant)
		}
		if c.of[b] == nil {
			r, err := b.Reopen()
			if err != nil {
				return nil, err
			}
			c.of[b] = &cursor{r: r}
		}
		chain.files = append(chain.files, c.of[b])
	}
	_, err := chain.Tenant(tenant)
	return chain, err
}

// Next returns the next key of either chain, or "" at the end. What has expired by now is not live.
func (p *Pair) Next(now time.Time) (key string, from, to Content, err error) {
	var least *cursor
	for _, f := range p.all {
		if err := f.fill(); err != nil {
			return "", from, to, err
		}
		if f.unordered {
			// A key would seem to be missing from one backup, and so could be deleted.
			return "", from, to, fmt.Errorf("the keys of tenant %q are out of order, as when release 0.3.0 backs up "+
				"a tenant with partitions", f.tenant.ID)
		}
		if len(f.rest) > 0 && (least == nil || f.compare(least) < 0) {
			least = f
		}
	}
	if least == nil {
		return "", from, to, nil
	}

	key = least.rest[0].Key
	from, fromErr := contentOf(p.from, key, now)
	to, toErr := contentOf(p.to, key, now)
	for _, f := range p.all {
		if f.isAt(key) {
			f.take()
		}
	}
	return key, from, to, cmp.Or(fromErr, toErr)
}

// contentOf returns the version in the first of the files that is at the key.
func contentOf(files []*cursor, key string, now time.Time) (Content, error) {
	for _, f := range files {
		if f.isAt(key) {
			head, _, err := headcodec.DecodeHead(f.rest[0].Head, nil)
			return Content{f.rest[0], head, head.Live(now)}, err
		}
	}
	return Content{}, nil
}
