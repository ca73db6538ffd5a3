package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// Progress describes how far an interrupted backup has written its file.
type Progress struct {
	Contents *Contents // Contents is nil if the file has no Contents block.
	// Done counts the tenants that the backup file holds completely. Begun is the next, incomplete tenant, or nil. Token is
	// where the export of Begun resumes. Read is set if the file has all versions of Begun, and lacks only the closing block.
	Done  int
	Begun *Tenant
	Token string
	Read  bool
	// Whole reports whether the file is complete.
	Whole bool
	// Dropped is how many bytes of an incomplete or damaged end were cut off the backup file.
	Dropped int64
}

// Resume opens an incomplete file, removes everything after the last complete block, and returns a Writer that
// continues there. A file that does not begin like a backup is rejected and not changed. An empty file gets a header.
func Resume(f *os.File) (*Writer, *Progress, error) {
	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read backup: %w", err)
	}
	r, err := NewReader(f)
	damage := (*DamageError)(nil)
	if size == 0 || errors.As(err, &damage) && damage.Short { // The file is shorter than a header.
		if err := cut(f, 0); err != nil {
			return nil, nil, err
		}
		w, err := NewWriter(f)
		return w, &Progress{Dropped: size}, err
	}
	if err != nil {
		return nil, nil, err
	}
	p := new(Progress)
	for {
		block, err := r.Next()
		if err == io.EOF {
			break
		}
		if errors.As(err, &damage) {
			break // The backup resumes after the last intact block.
		}
		if err != nil {
			return nil, nil, err
		}
		p.note(block)
	}
	p.Dropped = size - r.offset
	if err := cut(f, r.offset); err != nil {
		return nil, nil, err
	}
	return &Writer{w: f, sum: r.sum, blocks: r.blocks, total: r.total, tenant: r.tenant}, p, nil
}

func (p *Progress) note(x *Block) {
	switch x.Kind {
	case KindContents:
		p.Contents = x.Contents
	case KindTenant:
		p.Begun, p.Token, p.Read = x.Tenant, "", false
	case KindVersions:
		p.Token = x.Versions.Token
		p.Read = p.Token == ""
	case KindTenantEnd:
		p.Done++
		p.Begun = nil
	case KindEnd:
		p.Whole = true
	}
}

func cut(f *os.File, size int64) error {
	if err := f.Truncate(size); err != nil {
		return fmt.Errorf("remove the incomplete end of a backup: %w", err)
	}
	if _, err := f.Seek(size, io.SeekStart); err != nil {
		return fmt.Errorf("remove the incomplete end of a backup: %w", err)
	}
	return nil
}
