package source

import (
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
)

// The index is at the end of a backup, and takes several small reads. One request for the tail serves them all.
const (
	tailBytes  = 16 << 10
	smallBytes = 128 << 10 // The tail of a backup of at most smallBytes is the whole backup.
)

// stored is a backup of which any range can be read.
type stored struct {
	size      int64
	encrypted bool
	index     string // index is the checksum that a manifest gives for the index, or empty for a single file.
	get       func(offset, size int64) (io.ReadCloser, error)
}

// download reads a stored backup at any offset, with one request for consecutive reads. It is not safe for
// concurrent use.
type download struct {
	*stored
	// ahead is how many bytes the caller is going to read from the next offset on, as far as it knows.
	ahead int64
	tail  []byte // tail is nil until a read needs it.

	body        io.ReadCloser // body has the bytes from offset to end, or is nil.
	offset, end int64
	failure     error // failure is the error of the last request that has failed.
}

// tailOffset returns where the tail begins.
func (d *download) tailOffset() int64 {
	if d.size <= smallBytes {
		return 0
	}
	return d.size - tailBytes
}

// ReadAt implements io.ReaderAt.
func (d *download) ReadAt(p []byte, offset int64) (int, error) {
	split := d.tailOffset()
	n := int(min(int64(len(p)), max(0, split-offset)))
	if err := d.fill(p[:n], offset, split); err != nil {
		return 0, err
	}
	if n == len(p) {
		return n, nil
	}

	if d.tail == nil {
		tail := make([]byte, d.size-split)
		if err := d.fill(tail, split, d.size); err != nil {
			return n, err
		}
		d.tail = tail
	}
	n += copy(p[n:], d.tail[min(offset+int64(n), d.size)-split:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// fill fills p with the bytes at an offset. It requests nothing beyond limit.
func (d *download) fill(p []byte, offset, limit int64) error {
	for len(p) > 0 {
		if d.body == nil || d.offset != offset {
			d.hangUp()
			size := min(max(int64(len(p)), d.ahead), limit-offset)
			body, err := d.get(offset, size)
			if err != nil {
				d.failure = err
				return err
			}
			d.body = body
			d.offset = offset
			d.end = offset + size
		}

		n, err := io.ReadFull(d.body, p[:min(int64(len(p)), d.end-offset)])
		p = p[n:]
		offset += int64(n)
		d.offset = offset
		d.ahead -= int64(n)
		if err != nil || offset == d.end {
			d.hangUp()
		}
		if err != nil {
			return fmt.Errorf("read at offset %d of %d: %w", offset, d.size, err)
		}
	}
	return nil
}

// hangUp ends the current request, if any.
func (d *download) hangUp() {
	if d.body != nil {
		_ = d.body.Close() // Closing what was only read loses nothing.
		d.body = nil
	}
}

// Close frees the connection and the memory of the download.
func (d *download) Close() error {
	d.hangUp()
	d.tail = nil
	return nil
}

// decrypt returns the ranges of the decrypted backup, and its size.
func (d *download) decrypt(identities []age.Identity) (_ format.Ranges, size int64, err error) {
	var plain io.ReaderAt = d
	size = d.size
	if d.encrypted {
		if plain, size, err = format.DecryptAt(d, d.size, identities); err != nil {
			return nil, 0, err
		}
	}
	return func(offset, size int64) (io.Reader, error) {
		return &section{r: io.NewSectionReader(plain, offset, size), download: d, rest: size}, nil
	}, size, nil
}

// section reads a range of the decrypted backup, and tells the download how much is left. The decryption reads chunk
// by chunk, which would otherwise cost a request each.
type section struct {
	r        io.Reader
	download *download
	rest     int64
}

func (s *section) Read(p []byte) (int, error) {
	s.download.ahead = s.rest
	n, err := s.r.Read(p)
	s.rest -= int64(n)
	return n, err
}

// closingReader closes a download once it has read a number of bytes.
type closingReader struct {
	r        io.Reader
	download *download
	rest     int64
}

func (c *closingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.rest -= int64(n)
	if c.rest == 0 {
		_ = c.download.Close() // It never fails.
	}
	return n, err
}
