package bulk

import (
	"bufio"
	"encoding/json"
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
// The files are JSON, which loses nothing, because the versions were read from JSON.
type partitions struct {
	dir   string
	seed  maphash.Seed
	parts []partition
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
	part := p.parts[maphash.String(p.seed, v.Tenant+":"+v.Key)%uint64(len(p.parts))]
	return json.NewEncoder(part.buffer).Encode(v)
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
		for in := json.NewDecoder(bufio.NewReaderSize(part.file, 1<<20)); ; {
			v := new(version)
			if err := in.Decode(v); errors.Is(err, io.EOF) {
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
