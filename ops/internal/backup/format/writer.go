package format

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
)

// Writer writes a backup file, with one Write call for each block. Only Reader checks the order of blocks.
type Writer struct {
	ledger
	w      io.Writer
	buffer []byte
}

// NewWriter writes the file header and the first block. The contents select the format, and must not change afterwards.
func NewWriter(w io.Writer, c *Contents) (*Writer, error) {
	b := &Writer{w: w, buffer: make([]byte, blockHeader), ledger: newLedger(c)}
	b.format = c.Format()
	header := binary.LittleEndian.AppendUint32([]byte(magic), c.headerFormat())
	header = binary.LittleEndian.AppendUint32(header, crc32.Checksum(header, castagnoli))
	b.sum.Write(header)
	b.offset = int64(headerBytes)
	if err := b.write(header); err != nil {
		return nil, err
	}
	return b, b.object(KindContents, c)
}

func (b *Writer) write(p []byte) error {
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

// End writes the index, if the file has one, and the End block. The mark must be nil in format 2.
func (b *Writer) End(mark []byte) error {
	for len(b.nextPage()) > 0 {
		if err := b.object(kindPage, b.nextPage()); err != nil {
			return err
		}
	}
	if err := b.object(KindEnd, b.end(mark, rand.Text())); err != nil || !b.contents.Indexed {
		return err
	}
	return b.block(kindTrailer, append(b.buffer[:blockHeader], b.trailer()...))
}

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
	b.add(kind, block)
	return b.write(block)
}
