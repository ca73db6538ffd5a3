package bulk

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"
)

const (
	// tableHeader is the length of the header before each SSTable entry: 4 bytes of size and 4 of checksum.
	tableHeader = 8
	// tableMarker begins the JSON of each entry. No JSON string contains this text, because JSON escapes quotes.
	tableMarker = `{"Key":"`
)

// readTable reads an SSTable of the earlier PairDB, and continues after a damaged entry.
func (p *PairDB) readTable(ctx context.Context, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	in := bufio.NewReaderSize(f, 1<<20)
	for at := int64(0); at < info.Size(); {
		v, size, err := readStored(in, info.Size()-at)
		if damage, ok := errors.AsType[*damagedEntry](err); ok {
			p.to.Damaged(fmt.Sprintf("%s, byte %d", f.Name(), at), damage.error)
			var next int64
			next, err = nextStored(f, at+tableHeader+1, info.Size())
			in.Reset(io.NewSectionReader(f, next, info.Size()-next))
			size = next - at
		} else if err == nil {
			err = p.add(v)
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		at += size
		p.Read.Add(size)
	}
	return nil
}

// damagedEntry marks corrupt data, as opposed to an I/O error.
type damagedEntry struct{ error }

// readStored reads one entry of a table. rest is the number of unread bytes in the file.
func readStored(in *bufio.Reader, rest int64) (v *version, size int64, err error) {
	var header [tableHeader]byte
	if rest < tableHeader {
		return nil, 0, &damagedEntry{errors.New("it is cut off")}
	}
	if _, err := io.ReadFull(in, header[:]); err != nil {
		return nil, 0, err
	}
	length := int64(int32(binary.LittleEndian.Uint32(header[:])))
	if length <= 0 || length > min(rest-tableHeader, maxStoredBytes) {
		return nil, 0, &damagedEntry{
			fmt.Errorf("its size is %d bytes, and the file has %d more", length, rest-tableHeader),
		}
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(in, text); err != nil {
		return nil, 0, err
	}
	if crc32.ChecksumIEEE(text) != binary.LittleEndian.Uint32(header[4:]) {
		return nil, 0, &damagedEntry{errChecksum}
	}
	if v, err = decodeStored(text); err != nil {
		return nil, 0, &damagedEntry{err}
	}
	return v, tableHeader + length, nil
}

func decodeStored(text []byte) (*version, error) {
	var stored version
	if err := json.Unmarshal(text, &stored); err != nil {
		return nil, err
	}
	tenant, key, ok := strings.Cut(stored.Key, ":")
	if !ok {
		return nil, fmt.Errorf("its key %q has no tenant", stored.Key)
	}
	stored.Tenant = tenant
	stored.Key = key
	return &stored, nil
}

// nextStored returns the offset of the first SSTable entry whose JSON begins at or after an offset, or the file's size.
func nextStored(f io.ReaderAt, from, size int64) (int64, error) {
	b := make([]byte, 1<<20)
	for from < size {
		n, err := f.ReadAt(b, from)
		if i := bytes.Index(b[:n], []byte(tableMarker)); i >= 0 {
			return from + int64(i) - tableHeader, nil
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return 0, err
		}
		from += int64(n - len(tableMarker) + 1)
	}
	return size, nil
}
