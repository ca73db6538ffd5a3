package backup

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
	w      io.Writer
	format uint32
	sum    hash.Hash
	blocks int64
	buffer []byte
	total  TenantEnd // total counts the versions of all tenants.
	tenant TenantEnd // tenant counts the versions of the current tenant.
}

// NewWriter writes the file header and the first block. Contents.Moment selects the format.
func NewWriter(w io.Writer, c *Contents) (*Writer, error) {
	b := &Writer{w: w, format: c.format(), sum: sha256.New()}
	header := binary.LittleEndian.AppendUint32([]byte(magic), b.format)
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
	b.tenant.count(v)
	b.total.count(v)
	return b.block(KindVersions, func(dst []byte) []byte { return appendVersions(dst, v, b.format) })
}

func (e *TenantEnd) count(v *Versions) {
	e.Versions += int64(len(v.Versions))
	for i := range v.Versions {
		e.Bytes += int64(len(v.Versions[i].Key) + len(v.Versions[i].Value))
	}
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
func (b *Writer) End(mark []byte) error {
	return b.object(KindEnd, &End{
		Blocks: b.blocks, Versions: b.total.Versions, Bytes: b.total.Bytes,
		SHA256: hex.EncodeToString(b.sum.Sum(nil)), Mark: mark,
	})
}

// Written returns the number of versions written, and the total bytes of keys and values.
func (b *Writer) Written() (versions, bytes int64) { return b.total.Versions, b.total.Bytes }

func (b *Writer) object(kind Kind, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return b.block(kind, func(dst []byte) []byte { return append(dst, text...) })
}

func (b *Writer) block(kind Kind, payload func([]byte) []byte) error {
	block := append(b.buffer[:0], make([]byte, blockHeader)...)
	block = payload(block)
	b.buffer = block
	if size := len(block) - blockHeader; size > maxPayload {
		return fmt.Errorf("write backup: a block of %d bytes, at most %d are allowed", size, maxPayload)
	}
	binary.LittleEndian.PutUint32(block[4:], uint32(len(block)-blockHeader))
	binary.LittleEndian.PutUint64(block[8:], uint64(b.blocks))
	block[16] = byte(kind)
	binary.LittleEndian.PutUint32(block, crc32.Checksum(block[4:], castagnoli))
	b.blocks++
	return b.write(block)
}
