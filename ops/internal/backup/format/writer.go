package format

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
)

// Writer writes a backup file, with one Write call for each block. Only Reader checks the order of blocks.
type Writer struct {
	ledger
	w      io.Writer
	buffer []byte
}

// ledger keeps the totals of a file so far, which a Writer stores and a Reader verifies.
type ledger struct {
	format uint32
	sum    hash.Hash
	total  End       // total has no checksum and no mark.
	tenant TenantEnd // tenant counts the versions of the current tenant.
}

func (l *ledger) count(block *Versions) {
	for _, v := range block.Versions {
		l.tenant.Versions++
		l.total.Versions++
		l.tenant.Bytes += Weight(v)
		l.total.Bytes += Weight(v)
	}
}

// end returns the End block that would follow the blocks so far.
func (l *ledger) end(mark []byte) *End {
	end := l.total
	end.SHA256 = hex.EncodeToString(l.sum.Sum(nil))
	end.Mark = mark
	return &end
}

// NewWriter writes the file header and the first block. The contents select the format.
func NewWriter(w io.Writer, c *Contents) (*Writer, error) {
	b := &Writer{w: w, buffer: make([]byte, blockHeader), ledger: ledger{format: c.Format(), sum: sha256.New()}}
	header := binary.LittleEndian.AppendUint32([]byte(magic), c.headerFormat())
	header = binary.LittleEndian.AppendUint32(header, crc32.Checksum(header, castagnoli))
	if err := b.write(header); err != nil {
		return nil, err
	}
	return b, b.object(KindContents, c)
}

func (b *Writer) write(p []byte) error {
	b.sum.Write(p)
	if _, err := b.w.Write(p); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

// Tenant writes the block with a tenant's settings, which precedes the tenant's keys in the backup file.
func (b *Writer) Tenant(t *Tenant) error {
	b.tenant = TenantEnd{ID: t.ID}
	return b.object(KindTenant, t)
}

// Versions writes a block with a batch of the current tenant's versions.
func (b *Writer) Versions(v *Versions) error {
	b.count(v)
	return b.block(KindVersions, appendVersions(b.buffer[:blockHeader], v, b.format))
}

// TenantEnd ends the current tenant. gone means that the tenant was deleted during the backup.
func (b *Writer) TenantEnd(gone bool) error {
	b.tenant.Gone = gone
	return b.object(KindTenantEnd, &b.tenant)
}

// TenantMissing ends the current tenant, which could not be read to the end. The reason must not be empty.
func (b *Writer) TenantMissing(reason string) error {
	b.tenant.Missing = reason
	return b.TenantEnd(false)
}

// End writes the last block. The mark must be nil in format 2.
func (b *Writer) End(mark []byte) error { return b.object(KindEnd, b.end(mark)) }

// Totals returns the number of versions so far, and the bytes of their keys and values.
func (b *Writer) Totals() (versions, bytes int64) { return b.total.Versions, b.total.Bytes }

func (b *Writer) object(kind Kind, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return b.block(kind, append(b.buffer[:blockHeader], text...))
}

// block fills in the header of a block, for which the caller has left room before the payload, and writes the block.
func (b *Writer) block(kind Kind, block []byte) error {
	b.buffer = block
	size := len(block) - blockHeader
	if size > maxPayload {
		return fmt.Errorf("write backup: a block of %d bytes, at most %d are allowed", size, maxPayload)
	}
	binary.LittleEndian.PutUint32(block[4:], uint32(size))
	binary.LittleEndian.PutUint64(block[8:], uint64(b.total.Blocks))
	block[16] = byte(kind)
	binary.LittleEndian.PutUint32(block, crc32.Checksum(block[4:], castagnoli))
	b.total.Blocks++
	return b.write(block)
}
