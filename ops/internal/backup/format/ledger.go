package format

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash"
)

// ledger keeps the totals and the index of a file so far, which a Writer stores and a Reader verifies.
type ledger struct {
	format   uint32 // format is that of the blocks.
	contents *Contents
	offset   int64 // offset is the byte position of the next block.
	sum      hash.Hash
	total    End       // total has no checksum, no mark and no index.
	tenant   TenantEnd // tenant counts the versions of the current tenant.

	// The other fields are used only if the file has an index.
	digest       digest // digest is that of the last block.
	extent       extent // extent is the one to which the last block belongs.
	extentSum    hash.Hash
	parts, pages []extent
}

// digest is a SHA-256 checksum.
type digest = [sha256.Size]byte

func newLedger(c *Contents) ledger {
	return ledger{contents: c, sum: sha256.New(), extentSum: sha256.New()}
}

func (l *ledger) count(block *Versions) {
	for _, v := range block.Versions {
		l.tenant.Versions++
		l.total.Versions++
		l.tenant.Bytes += Weight(v)
		l.total.Bytes += Weight(v)
	}
}

// add enters the bytes of the next block.
func (l *ledger) add(kind Kind, block []byte) {
	if l.contents.Indexed {
		l.index(kind, block)
	} else {
		l.sum.Write(block)
	}
	l.offset += int64(len(block))
	l.total.Blocks++
}

// index adds a block to its extent.
func (l *ledger) index(kind Kind, block []byte) {
	// The checksums of the file and of the extent cover the block's digest, so that each byte is hashed only once.
	l.digest = sha256.Sum256(block)
	l.sum.Write(l.digest[:])
	if kind != KindVersions && kind != KindTenantEnd {
		l.extent = extent{Offset: l.offset, Block: l.total.Blocks}
		l.extentSum.Reset()
	}
	l.extentSum.Write(l.digest[:])
	l.extent.Size += int64(len(block))
	l.extentSum.Sum(l.extent.SHA256[:0])

	switch kind {
	case KindTenantEnd:
		l.extent.ID = l.tenant.ID
		l.parts = append(l.parts, l.extent)
	case kindPage:
		l.extent.ID = l.nextPage()[0].ID
		l.pages = append(l.pages, l.extent)
	}
}

// nextPage returns the parts that the next page of the index lists. The result is empty after the last page.
func (l *ledger) nextPage() []extent {
	rest := l.parts[min(len(l.parts), len(l.pages)*partsPerPage):]
	return rest[:min(len(rest), partsPerPage)]
}

// end returns the End block that would follow the blocks so far.
func (l *ledger) end(mark []byte, salt string) *End {
	end := l.total
	end.SHA256 = hex.EncodeToString(l.sum.Sum(nil))
	end.Mark = mark
	if l.contents.Indexed {
		end.Root = &root{Salt: salt, Contents: *l.contents, Pages: l.pages}
		end.Root.Contents.Tenants = nil
		end.Root.Contents.Nodes = nil
	}
	return &end
}

// trailer returns the payload of the block after the End block, which must be the last one that was added.
func (l *ledger) trailer() []byte {
	payload := binary.LittleEndian.AppendUint64(nil, uint64(l.extent.Offset))
	return append(payload, l.extent.SHA256[:]...)
}
