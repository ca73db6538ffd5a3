package format

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/pairdb/coordinator/ring"
)

// Block is a decoded block. Only the field that corresponds to Kind is set.
type Block struct {
	Kind      Kind
	Offset    int64 // Offset is the block's byte position in the file.
	Size      int64 // Size is in bytes.
	Contents  *Contents
	Tenant    *Tenant
	Versions  *Versions
	TenantEnd *TenantEnd
	End       *End
	page      []extent
}

// Reader reads a backup file and verifies each block's checksum, the order and number of blocks, the totals,
// and at the end the index and the checksum of the whole file. A Reader keeps one block and the index in memory.
type Reader struct {
	ledger
	r       io.Reader
	header  uint32 // header is the format in the file's header.
	last    Kind
	tenants int // tenants counts the Tenant blocks read so far.
	buffer  []byte
}

// NewReader reads the header. A bad header causes ErrUnknownFormat, a *NotBackupError or a *DamageError.
func NewReader(r io.Reader) (*Reader, error) {
	b := &Reader{r: bufio.NewReaderSize(r, 1<<16), ledger: newLedger(nil)}
	header := make([]byte, headerBytes)
	n, err := io.ReadFull(b.r, header)
	begun := header[:min(n, len(magic))]
	switch {
	case err == io.EOF:
		return nil, &NotBackupError{Empty: true}
	case !resembles(begun):
		return nil, &NotBackupError{Compressed: compression(begun)}
	case !bytes.HasPrefix([]byte(magic), begun):
		return nil, b.damaged(fmt.Sprintf("%q", begun), "%q, the beginning of every backup", magic)
	case err != nil:
		return nil, b.short(n, headerBytes, err)
	}
	body := header[:headerBytes-4]
	sum := binary.LittleEndian.Uint32(header[headerBytes-4:])
	if want := crc32.Checksum(body, castagnoli); sum != want {
		return nil, b.damaged(fmt.Sprintf("a header with the checksum %08x", sum), "%08x", want)
	}
	b.header = binary.LittleEndian.Uint32(header[len(magic):])
	switch {
	case b.header < formatQuorum:
		return nil, fmt.Errorf("%w: %d, of a build before 0.1.0", ErrUnknownFormat, b.header)
	case b.header > formatRecords:
		return nil, fmt.Errorf(
			"%w: %d, but this release supports formats up to %d; use the newer release that wrote the file",
			ErrUnknownFormat, b.header, formatRecords)
	}
	b.sum.Write(header)
	b.offset = int64(headerBytes)
	return b, nil
}

// Contents returns the first block of the file, or nil before it was read.
func (b *Reader) Contents() *Contents { return b.contents }

// resembles reports whether a file's first bytes mostly match the magic number, as in a slightly damaged backup.
func resembles(begun []byte) bool {
	same := 0
	for i, b := range begun {
		if b == magic[i] {
			same++
		}
	}
	return 2*same > len(begun)
}

// compression returns the format of a compressed file.
func compression(begun []byte) string {
	switch {
	case bytes.HasPrefix(begun, []byte("\x1f\x8b")):
		return "gzip"
	case bytes.HasPrefix(begun, []byte("\x28\xb5\x2f\xfd")):
		return "zstd"
	}
	return ""
}

// short returns the error for a file that ends too early.
func (b *Reader) short(n, size int, err error) error {
	if err != io.EOF && err != io.ErrUnexpectedEOF {
		return fmt.Errorf("read backup: %w", err)
	}
	return &DamageError{
		Offset: b.offset, Found: fmt.Sprintf("the end of the file after %d more bytes", n),
		Want: fmt.Sprintf("at least %d", size), Short: true,
	}
}

func (b *Reader) damaged(found, want string, args ...any) error {
	return &DamageError{Offset: b.offset, Found: found, Want: fmt.Sprintf(want, args...)}
}

// Next returns the next block, which the caller owns. After the last block the error is
// io.EOF. An incomplete file ends with a *DamageError. A *PartError wraps other errors within a tenant's part.
func (b *Reader) Next() (*Block, error) {
	if b.last == KindEnd {
		if extra, err := io.CopyN(io.Discard, b.r, 1); extra > 0 {
			return nil, b.damaged("more bytes", "the end of the file")
		} else if err != io.EOF {
			return nil, fmt.Errorf("read backup: %w", err)
		}
		return nil, io.EOF
	}

	block, err := b.next()
	for err == nil && block.Kind == kindPage {
		block, err = b.next()
	}
	if err != nil {
		return nil, b.blame(err)
	}
	if block.Kind == KindEnd && b.contents.Indexed {
		block.End.IndexSHA256 = b.extent.SHA256.String()
		if err := b.checkTrailer(); err != nil {
			return nil, err
		}
	}
	return block, nil
}

// blame adds to an error the tenant in whose part it has occurred, if the other parts could still be read.
func (b *Reader) blame(err error) error {
	damage, _ := errors.AsType[*DamageError](err)
	lostIndex := damage != nil && damage.Short
	if b.last == 0 || !b.contents.Indexed || len(b.parts) == len(b.contents.Tenants) || lostIndex {
		return err
	}
	return &PartError{b.contents.Tenants[len(b.parts)], err}
}

// next returns the next block, after it has checked the block against the preceding ones.
func (b *Reader) next() (*Block, error) {
	block, err := b.decodeNext()
	if err != nil {
		return nil, err
	}
	if err := b.follow(block); err != nil {
		return nil, err
	}
	b.add(block.Kind, b.buffer)
	b.last = block.Kind
	return block, nil
}

// decodeNext reads and decodes a block.
func (b *Reader) decodeNext() (*Block, error) {
	if err := b.readNumbered(); err != nil {
		return nil, err
	}
	block := &Block{Kind: b.kind(), Offset: b.offset, Size: int64(len(b.buffer))}
	if err := block.decode(b.buffer[blockHeader:], b.format); err != nil {
		return nil, b.damaged(fmt.Sprintf("in a block of kind %q %v", block.Kind, err), "what this release writes")
	}
	return block, nil
}

// readNumbered is like read, but also checks the block's number.
func (b *Reader) readNumbered() error {
	if err := b.read(); err != nil {
		return err
	}
	if b.number() != b.total.Blocks {
		return b.damaged(fmt.Sprintf("block %d", b.number()), "block %d", b.total.Blocks)
	}
	return nil
}

// read reads a block into the buffer.
func (b *Reader) read() error {
	b.buffer = make([]byte, blockHeader)
	if n, err := io.ReadFull(b.r, b.buffer); err != nil {
		return b.short(n, blockHeader, err)
	}
	size := binary.LittleEndian.Uint32(b.buffer[4:])
	if size > maxPayload {
		return b.damaged(fmt.Sprintf("a block of %d bytes", size), "at most %d", maxPayload)
	}
	// The block's length field may be damaged, so at most usualPayload bytes are allocated before the data is read.
	var rest bytes.Buffer
	rest.Grow(blockHeader + min(int(size), usualPayload) + bytes.MinRead)
	rest.Write(b.buffer)
	n, err := io.CopyN(&rest, b.r, int64(size))
	if err != nil {
		return b.short(blockHeader+int(n), blockHeader+int(size), err)
	}
	b.buffer = rest.Bytes()
	sum := binary.LittleEndian.Uint32(b.buffer)
	if is := crc32.Checksum(b.buffer[4:], castagnoli); is != sum {
		return b.damaged(fmt.Sprintf("a block whose bytes have the checksum %08x", is),
			"%08x, which it says", sum)
	}
	return nil
}

// kind and number return fields of the block in the buffer.
func (b *Reader) kind() Kind    { return Kind(b.buffer[16]) }
func (b *Reader) number() int64 { return int64(binary.LittleEndian.Uint64(b.buffer[8:])) }

func (x *Block) decode(payload []byte, format uint32) (err error) {
	object := func(v any) error {
		d := json.NewDecoder(bytes.NewReader(payload))
		d.DisallowUnknownFields()
		if err := d.Decode(v); err != nil {
			return err
		}
		if _, err := d.Token(); err != io.EOF {
			return errors.New("more than one object")
		}
		return nil
	}
	switch x.Kind {
	case KindContents:
		x.Contents = new(Contents)
		return object(x.Contents)
	case KindTenant:
		x.Tenant = new(Tenant)
		return object(x.Tenant)
	case KindVersions:
		x.Versions, err = decodeVersions(payload, format)
		return err
	case KindTenantEnd:
		x.TenantEnd = new(TenantEnd)
		return object(x.TenantEnd)
	case KindEnd:
		x.End = new(End)
		return object(x.End)
	case kindPage:
		return object(&x.page)
	}
	return errors.New("an unknown kind")
}

// follow checks that a block's kind and totals agree with the preceding blocks.
func (b *Reader) follow(x *Block) error {
	inTenant := b.last == KindTenant || b.last == KindVersions
	needsTenant := x.Kind == KindVersions || x.Kind == KindTenantEnd
	if inTenant != needsTenant || (b.last == 0) != (x.Kind == KindContents) {
		after := "the header"
		if b.last != 0 {
			after = fmt.Sprintf("one of kind %q", b.last)
		}
		return b.damaged(fmt.Sprintf("a block of kind %q behind %s", x.Kind, after), "another order")
	}
	switch x.Kind {
	case KindContents:
		b.contents = x.Contents
		b.contents.Indexed = b.header >= formatIndexed
		if b.contents.headerFormat() != b.header {
			return b.damaged(fmt.Sprintf("the contents of format %d", b.contents.headerFormat()),
				"those of format %d", b.header)
		}
		if b.contents.Indexed && !slices.IsSorted(b.contents.Tenants) {
			return b.damaged("tenants that the index could not find", "them sorted by id")
		}
		b.format = b.contents.Format()
	case KindTenant:
		if _, err := ring.ParsePartitionRule(x.Tenant.PartitionBy); err != nil {
			return fmt.Errorf("%w: tenant %q: %w", ErrUnknownFormat, x.Tenant.ID, err)
		}
		want := "the end"
		if b.tenants < len(b.contents.Tenants) {
			want = fmt.Sprintf("tenant %q", b.contents.Tenants[b.tenants])
		}
		if found := fmt.Sprintf("tenant %q", x.Tenant.ID); found != want {
			return b.damaged(found, "%s", want)
		}
		b.tenants++
		b.tenant = TenantEnd{ID: x.Tenant.ID}
	case KindVersions:
		b.count(x.Versions)
	case KindTenantEnd:
		found := *x.TenantEnd
		found.Gone = false
		found.Missing = ""
		if found != b.tenant {
			return b.damaged(fmt.Sprintf("the end of tenant %q with %d versions and %d bytes",
				found.ID, found.Versions, found.Bytes),
				"that of %q with %d and %d", b.tenant.ID, b.tenant.Versions, b.tenant.Bytes)
		}
	case KindEnd:
		want := b.end(nil, "")
		if x.End.String() != want.String() || b.tenants != len(b.contents.Tenants) {
			return b.damaged(fmt.Sprintf("the end of %d tenants with %s", b.tenants, x.End), "that of %d with %s",
				len(b.contents.Tenants), want)
		}
	}
	return b.followIndex(x)
}

// sameJSON reports whether two values have the same encoding.
func sameJSON(a, b any) bool {
	first, firstErr := json.Marshal(a)
	second, secondErr := json.Marshal(b)
	return firstErr == nil && secondErr == nil && bytes.Equal(first, second)
}
