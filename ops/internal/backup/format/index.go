package format

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	partsPerPage = 128
	trailerBytes = blockHeader + 8 + sha256.Size
)

// extent locates and authenticates consecutive blocks: a tenant's part, a page of the index, or the End block.
type extent struct {
	ID     string   `json:"id"` // ID names the tenant of a part, or the first tenant of a page.
	Offset int64    `json:"at"`
	Size   int64    `json:"size"`
	Block  int64    `json:"block"`  // Block is the number of the first block.
	SHA256 checksum `json:"sha256"` // SHA256 covers the SHA-256 digests of the blocks, in order.
}

func (e extent) compareID(id string) int { return strings.Compare(e.ID, id) }

// checksum is a digest that JSON stores in hexadecimal.
type checksum digest

func (c checksum) String() string { return hex.EncodeToString(c[:]) }

// MarshalText implements encoding.TextMarshaler.
func (c checksum) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *checksum) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(c)) {
		return fmt.Errorf("a checksum of %d digits", len(text))
	}
	_, err := hex.Decode(c[:], text)
	return err
}

// root is the top level of the index.
type root struct {
	// Salt is random. Without it, the checksum in the unencrypted manifest could confirm a guess of the file's data.
	Salt string `json:"salt"`
	// Contents repeats the first block without its tenants and nodes, which would be large.
	Contents Contents `json:"contents"`
	Pages    []extent `json:"pages"`
}

// Ranges returns a reader for size bytes of a decrypted file, from an offset on.
type Ranges func(offset, size int64) (io.Reader, error)

// ErrNoIndex means that a file has a format without an index.
var ErrNoIndex = errors.New("the backup has no index")

// Index finds the tenants' parts of a file, without reading the other parts.
type Index struct {
	file Ranges
	size int64
	end  *End
}

// ReadIndex reads the root of the index, from the end of a file of size bytes. The argument want is the file's
// End.IndexSHA256. If that is not known, want is empty, and ReadIndex also reads the file's first block.
func ReadIndex(file Ranges, size int64, want string) (*Index, error) {
	var first *Contents
	if want == "" {
		var err error
		if first, err = readContents(file, size); err != nil {
			return nil, err
		}
	}

	x := &Index{file: file, size: size}
	at, err := x.readTrailer()
	if err != nil {
		return nil, err
	}
	if want != "" && at.SHA256.String() != want {
		return nil, &DamageError{
			Offset: at.Offset, Found: "an index with the SHA-256 checksum " + at.SHA256.String(), Want: want,
		}
	}
	block, err := x.readBlock(at, KindEnd)
	if err != nil {
		return nil, err
	}
	x.end = block.End
	x.end.IndexSHA256 = at.SHA256.String()

	// A file that was cut off can end with a tenant's value that imitates an index. No tenant knows the backup's id.
	if x.end.Root == nil || (first != nil && first.ID != x.end.Root.Contents.ID) {
		return nil, &DamageError{Offset: at.Offset, Found: "the end of another backup", Want: "this backup's index"}
	}
	x.end.Root.Contents.Indexed = true
	return x, nil
}

// readContents reads the first block of a file, which must have an index.
func readContents(file Ranges, size int64) (*Contents, error) {
	all, err := file(0, size)
	if err != nil {
		return nil, err
	}
	r, err := NewReader(all)
	if err != nil {
		return nil, err
	}
	if r.header < formatIndexed {
		return nil, ErrNoIndex
	}
	_, err = r.Next()
	return r.contents, err
}

// readTrailer returns the extent of the End block.
func (x *Index) readTrailer() (extent, error) {
	offset := x.size - trailerBytes
	r, err := x.open(x.file, extent{Offset: offset, Size: trailerBytes})
	if err != nil {
		return extent{}, err
	}
	if err := r.read(); err != nil {
		return extent{}, err
	}
	if r.kind() != kindTrailer || len(r.buffer) != trailerBytes {
		return extent{}, r.damaged(fmt.Sprintf("a block of kind %q", r.kind()), "the trailer")
	}
	payload := r.buffer[blockHeader:]
	end := extent{Offset: int64(binary.LittleEndian.Uint64(payload)), Block: r.number() - 1}
	end.Size = offset - end.Offset
	end.SHA256 = checksum(payload[8:])
	return end, nil
}

// open returns a reader that is positioned at the first block of an extent.
func (x *Index) open(file Ranges, e extent) (*Reader, error) {
	if e.Offset < 0 || e.Size <= 0 || e.Size > x.size-e.Offset {
		return nil, &DamageError{
			Offset: e.Offset, Found: fmt.Sprintf("a reference to %d bytes", e.Size),
			Want: fmt.Sprintf("one within the file's %d bytes", x.size),
		}
	}
	blocks, err := file(e.Offset, e.Size)
	if err != nil {
		return nil, err
	}
	r := &Reader{r: blocks, ledger: newLedger(&Contents{Indexed: true})}
	r.offset = e.Offset
	r.total.Blocks = e.Block
	return r, nil
}

// readBlock reads an extent of one block.
func (x *Index) readBlock(e extent, kind Kind) (*Block, error) {
	r, err := x.open(x.file, e)
	if err != nil {
		return nil, err
	}
	block, err := r.decodeNext()
	if err != nil {
		return nil, err
	}
	if block.Kind != kind {
		return nil, r.damaged(fmt.Sprintf("a block of kind %q", block.Kind), "one of kind %q", kind)
	}
	own := sha256.Sum256(r.buffer)
	return block, e.check(sha256.Sum256(own[:]))
}

// check returns an error unless the blocks of the extent have the checksum that the index expects.
func (e extent) check(found checksum) error {
	if found == e.SHA256 {
		return nil
	}
	return &DamageError{
		Offset: e.Offset, Found: "blocks with the SHA-256 checksum " + found.String(), Want: e.SHA256.String(),
	}
}

// Tenants returns the ids of all tenants that the file names. It reads the whole index.
func (x *Index) Tenants() (ids []string, _ error) {
	for _, at := range x.end.Root.Pages {
		block, err := x.readBlock(at, kindPage)
		if err != nil {
			return nil, err
		}
		for _, part := range block.page {
			ids = append(ids, part.ID)
		}
	}
	return ids, nil
}

// Select finds the parts of the tenants with the ids, which must be sorted and distinct. It passes over the ids that
// the file does not name.
func (x *Index) Select(ids []string) (*Selection, error) {
	pages := x.end.Root.Pages
	s := &Selection{index: Index{size: x.size}, contents: x.end.Root.Contents, end: *x.end}
	s.end.Root = nil

	var page []extent
	loaded := -1
	for _, id := range ids {
		number, begins := slices.BinarySearchFunc(pages, id, extent.compareID)
		if !begins {
			number--
		}
		if number > loaded {
			block, err := x.readBlock(pages[number], kindPage)
			if err != nil {
				return nil, err
			}
			page = block.page
			loaded = number
		}
		if i, found := slices.BinarySearchFunc(page, id, extent.compareID); found {
			s.parts = append(s.parts, &part{extent: page[i]})
			s.contents.Tenants = append(s.contents.Tenants, id)
		}
	}
	return s, nil
}

// followIndex checks that a block of the index says what the preceding blocks imply.
func (b *Reader) followIndex(x *Block) error {
	due := b.nextPage()
	switch x.Kind {
	case kindPage:
		if len(due) == 0 || !slices.Equal(x.page, due) || b.tenants != len(b.contents.Tenants) {
			return b.damaged("a page of the index that does not match the tenants", "one that does")
		}
	case KindEnd:
		salt := ""
		if x.End.Root != nil {
			salt = x.End.Root.Salt
		}
		if len(due) > 0 || !sameJSON(x.End.Root, b.end(nil, salt).Root) {
			return b.damaged("an index that does not match the file", "one that does")
		}
	}
	return nil
}

// checkTrailer reads the block after the End block.
func (b *Reader) checkTrailer() error {
	if err := b.readNumbered(); err != nil {
		return err
	}
	if b.kind() != kindTrailer || !bytes.Equal(b.buffer[blockHeader:], b.trailer()) {
		return b.damaged(fmt.Sprintf("a block of kind %q that does not match the end", b.kind()), "the trailer")
	}
	b.add(kindTrailer, b.buffer)
	return nil
}
