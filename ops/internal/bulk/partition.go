package bulk

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"io"
	"os"
)

const (
	// partitionBytes is how much of the source is merged in memory at once; sources above 16 GiB get larger
	// partitions. Most of the source consists of the replicas' copies of the same values.
	partitionBytes = 64 << 20
	// maxPartitions limits the temporary files, all open at once, over which an import distributes keys.
	maxPartitions = 256
)

// partitions distributes versions by key hash over temporary files, each of which fits into memory.
type partitions struct {
	dir   string
	seed  maphash.Seed
	parts []partition
	spare []byte // spare is the memory in which add encodes a version.
}

type partition struct {
	file   *os.File
	buffer *bufio.Writer
}

// newPartitions creates enough temporary files for a source whose size in bytes is given.
func newPartitions(size int64) (*partitions, error) {
	dir, err := os.MkdirTemp("", "import-")
	if err != nil {
		return nil, err
	}
	p := &partitions{dir: dir, seed: maphash.MakeSeed()}
	for range min(size/partitionBytes+1, maxPartitions) {
		f, err := os.CreateTemp(dir, "")
		if err != nil {
			return nil, errors.Join(err, p.close())
		}
		p.parts = append(p.parts, partition{f, bufio.NewWriterSize(f, 64<<10)})
	}
	return p, nil
}

func (p *partitions) add(v *version) error {
	var h maphash.Hash
	h.SetSeed(p.seed)
	_, _ = h.WriteString(v.Tenant + ":" + v.Key) // Writing to a hash never fails.
	p.spare = appendVersion(p.spare[:0], v)
	_, err := p.parts[h.Sum64()%uint64(len(p.parts))].buffer.Write(p.spare)
	return err
}

// each calls the function use once for each key, with the key's versions that no other version supersedes.
func (p *partitions) each(use func([]version) error) error {
	for _, part := range p.parts {
		if err := part.buffer.Flush(); err != nil {
			return err
		}
		if _, err := part.file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		type id struct{ tenant, key string }
		keys := map[id][]version{}
		for in := (versionReader{in: bufio.NewReaderSize(part.file, 1<<20)}); ; {
			v, err := in.next()
			if errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return err
			}
			id := id{v.Tenant, v.Key}
			keys[id] = merge(keys[id], v)
		}
		for id, versions := range keys {
			if err := use(versions); err != nil {
				return err
			}
			delete(keys, id)
		}
	}
	return nil
}

func (p *partitions) close() error {
	var errs []error
	for _, part := range p.parts {
		errs = append(errs, part.file.Close())
	}
	return errors.Join(append(errs, os.RemoveAll(p.dir))...)
}

// appendVersion encodes a version for a temporary file. The package encoding/gob is too large for this single use.
func appendVersion(b []byte, v *version) []byte {
	b = appendField(appendField(appendField(b, v.Tenant), v.Key), v.Value)
	deleted := int64(0)
	if v.Deleted {
		deleted = 1
	}
	for _, n := range []int64{deleted, v.Time, int64(len(v.Clock))} {
		b = binary.AppendVarint(b, n)
	}
	for _, t := range v.Clock {
		b = binary.AppendVarint(appendField(b, t.Coordinator), t.Count)
	}
	return b
}

func appendField[T string | []byte](b []byte, field T) []byte {
	return append(binary.AppendVarint(b, int64(len(field))), field...)
}

// versionReader decodes the output of appendVersion. After the first error, every read returns a zero value.
type versionReader struct {
	in  *bufio.Reader
	err error
}

// next returns the next version, or io.EOF if the file ends between two versions.
func (r *versionReader) next() (*version, error) {
	if _, err := r.in.Peek(1); err != nil {
		return nil, err
	}
	v := &version{
		Tenant: string(r.field()), Key: string(r.field()), Value: r.field(), Deleted: r.number() != 0, Time: r.number(),
	}
	for n := r.number(); n > 0 && r.err == nil; n-- {
		v.Clock = append(v.Clock, tick{string(r.field()), r.number()})
	}
	if errors.Is(r.err, io.EOF) {
		return nil, io.ErrUnexpectedEOF
	}
	return v, r.err
}

func (r *versionReader) number() (n int64) {
	if r.err == nil {
		n, r.err = binary.ReadVarint(r.in)
	}
	return n
}

// field trusts the length, because only this process writes the file.
func (r *versionReader) field() (field []byte) {
	if n := r.number(); n > 0 && r.err == nil {
		field = make([]byte, n)
		_, r.err = io.ReadFull(r.in, field)
	}
	return field
}
