package source

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
)

// An Opener keeps small parts in memory after their verification, so that they are downloaded only once.
const (
	maxKeptPart = 1 << 20
	maxKept     = 64 << 20
)

// errReadWhole means that a backup cannot be read by parts.
var errReadWhole = errors.New("the whole backup must be read")

// openParts opens the selected tenants' parts of a backup. The error is errReadWhole if they cannot be read alone.
func (o *Opener) openParts(ctx context.Context, path string, ids []string) (*opened, error) {
	if len(ids) == 0 {
		return nil, errReadWhole
	}
	m := o.Manifests[path]
	if m == nil {
		return o.openPartsOfFile(path, ids)
	}
	if m.IndexSHA256() == "" {
		return nil, errReadWhole
	}
	backup := &stored{
		size: m.Size, encrypted: len(m.Recipients) > 0, index: m.IndexSHA256(),
		get: func(offset, size int64) (io.ReadCloser, error) {
			return o.Store.GetRange(ctx, m.DataObject(), offset, size)
		},
	}
	if contents, end := m.Without(ids); contents != nil {
		none := format.EmptySelection(contents, end)
		again := func() (format.Blocks, error) { return none.Read(nil), nil }
		return &opened{first: none.Read(nil), again: again, named: o.namer(backup)}, nil
	}

	parts, err := o.selectParts(backup, ids)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return parts, nil
}

// openPartsOfFile is openParts for a single file.
func (o *Opener) openPartsOfFile(path string, ids []string) (*opened, error) {
	if info, err := os.Stat(path); path == "-" || err != nil || !info.Mode().IsRegular() {
		return nil, errReadWhole
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	backup := &stored{
		size: sizeOf(f), encrypted: format.IsEncrypted(f),
		get: func(offset, size int64) (io.ReadCloser, error) {
			return io.NopCloser(io.NewSectionReader(f, offset, size)), nil
		},
	}
	parts, err := o.selectParts(backup, ids)
	if err != nil {
		// The file may be old, armored, compressed, cut off or damaged. Reading it from the start tells which.
		_ = f.Close() // Closing a file that was only read loses nothing.
		return nil, errReadWhole
	}
	o.closeLater(f)
	return parts, nil
}

// readIndex reads the root of a backup's index.
func (o *Opener) readIndex(d *download) (*format.Index, format.Ranges, error) {
	file, size, err := d.decrypt(o.identities)
	if err != nil {
		return nil, nil, err
	}
	index, err := format.ReadIndex(file, size, d.index)
	return index, file, err
}

// selectParts looks the tenants up in a backup's index.
func (o *Opener) selectParts(backup *stored, ids []string) (*opened, error) {
	d := &download{stored: backup}
	index, file, err := o.readIndex(d)
	var selection *format.Selection
	if err == nil {
		selection, err = index.Select(ids)
	}
	if err != nil {
		_ = d.Close() // It never fails.
		if errors.Is(d.failure, objectstore.ErrNoRanges) {
			return nil, errReadWhole
		}
		return nil, err
	}

	kept := map[int64][]byte{} // kept has small parts, by their offsets.
	first := func(offset, size int64) (io.Reader, error) {
		r, err := file(offset, size)
		if err != nil || !o.mayKeep(size) {
			return r, err
		}
		part := make([]byte, size)
		if _, err := io.ReadFull(r, part); err != nil {
			return nil, err
		}
		kept[offset] = part
		return bytes.NewReader(part), nil
	}
	second := func(offset, size int64) (io.Reader, error) {
		if part := kept[offset]; part != nil {
			return bytes.NewReader(part), nil
		}
		return o.downloadAgain(backup, offset, size)
	}
	again := func() (format.Blocks, error) { return selection.Read(second), nil }
	return &opened{first: selection.Read(first), afterFirst: d, again: again, named: o.namer(backup)}, nil
}

// mayKeep reserves memory for a part, and reports whether there was room.
func (o *Opener) mayKeep(size int64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if size > maxKeptPart || o.kept+size > maxKept {
		return false
	}
	o.kept += size
	return true
}

// downloadAgain reads a part with a download of its own. So a file holds neither a connection nor buffers between its
// parts, which matters because an undo can open thousands of files.
func (o *Opener) downloadAgain(backup *stored, offset, size int64) (io.Reader, error) {
	d := &download{stored: backup}
	o.closeLater(d)
	file, _, err := d.decrypt(o.identities)
	if err != nil {
		return nil, err
	}
	r, err := file(offset, size)
	return &closingReader{r: r, download: d, rest: size}, err
}

// namer returns a function that reads the ids of all tenants from a backup's index.
func (o *Opener) namer(backup *stored) func() ([]string, error) {
	return func() ([]string, error) {
		d := &download{stored: backup}
		defer d.Close()
		index, _, err := o.readIndex(d)
		if err != nil {
			return nil, err
		}
		return index.Tenants()
	}
}
