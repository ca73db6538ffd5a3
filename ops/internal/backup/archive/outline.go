package archive

import (
	"hash/crc32"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
)

// outline is what a reader of single tenants needs of a Base. It is small enough for a listing to keep.
type outline struct {
	id        string
	createdAt int64
	previous  *format.Previous
	index     string
	sparse    bool
	// mentioned has the sorted hashes of the ids that a sparse backup holds or drops. A collision only costs a read.
	mentioned []uint32
}

func outlineOf(b *Base) outline {
	o := outline{id: b.ID, createdAt: b.CreatedAt, previous: b.Previous, index: b.IndexSHA256, sparse: b.Sparse}
	if !b.Sparse {
		return o
	}
	for _, t := range b.Tenants {
		o.mentioned = append(o.mentioned, hashOf(t.ID))
	}
	for _, id := range b.Dropped {
		o.mentioned = append(o.mentioned, hashOf(id))
	}
	slices.Sort(o.mentioned)
	return o
}

func hashOf(id string) uint32 { return crc32.ChecksumIEEE([]byte(id)) }

// IndexSHA256 returns Base.IndexSHA256 of a manifest that was read from a store, also after a listing has dropped Base.
func (m *Manifest) IndexSHA256() string { return m.outline.index }

// Without describes the data of a minute backup in which all of the tenants are unchanged, as far as those tenants are
// concerned. So their readers need not open the data. For any other backup, the results are nil.
// The contents lack the definitions of secondary indexes.
func (m *Manifest) Without(tenants []string) (*format.Contents, *format.End) {
	o := m.outline
	mentions := func(id string) bool {
		_, found := slices.BinarySearch(o.mentioned, hashOf(id))
		return found
	}
	if !o.sparse || o.previous == nil || slices.ContainsFunc(tenants, mentions) {
		return nil, nil
	}
	contents := &format.Contents{
		ID: o.id, CreatedAt: o.createdAt, Only: m.Only, Cluster: m.Cluster, Moment: m.Time.UnixMilli(),
		Previous: o.previous, Partitioned: m.Partitioned, Sparse: true, Indexed: true,
	}
	return contents, &format.End{Versions: m.Versions, IndexSHA256: o.index}
}
