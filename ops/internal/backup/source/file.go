package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
)

// File is a backup that was read completely and is valid.
type File struct {
	Path     string // Path names the backup in messages.
	Contents *format.Contents
	End      *format.End
	Totals   map[string]*format.TenantEnd // Totals has the totals of each tenant, by id.
	Settings map[string]*format.Tenant    // Settings has the settings of each tenant, by id.

	again func() (io.Reader, error)
}

// Reopen reads the decrypted backup from its start. The file must come from Opener.Verify.
func (b *File) Reopen() (io.Reader, error) { return b.again() }

// Has reports whether a tenant can be restored from the backup.
func (b *File) Has(id string) bool {
	t := b.Totals[id]
	return t != nil && !t.Gone && t.Missing == ""
}

// Verify reads and verifies a whole backup, and calls each (if not nil) with every block. For a compressed
// file, the error suggests a pipeline such as "zcat FILE | COMMAND", in which COMMAND is the argument command.
func Verify(
	ctx context.Context, reporter progress.Reporter, path string, input io.Reader, command string,
	each func(*format.Block),
) (*File, error) {
	b := &File{Path: path, Totals: map[string]*format.TenantEnd{}, Settings: map[string]*format.Tenant{}}
	var done atomic.Int64
	total := ""
	if size := sizeOf(input); size != 0 {
		total = " of " + human.Size(size)
	}
	defer reporter.Show(progress.Func(func() string { return "checked " + human.Size(done.Load()) + total }))()
	reader, err := format.NewReader(input)
	for err == nil && ctx.Err() == nil {
		var block *format.Block
		if block, err = reader.Next(); err != nil {
			break
		}
		done.Store(block.Offset)
		switch block.Kind {
		case format.KindContents:
			b.Contents = block.Contents
		case format.KindTenant:
			b.Settings[block.Tenant.ID] = block.Tenant
		case format.KindTenantEnd:
			b.Totals[block.TenantEnd.ID] = block.TenantEnd
		case format.KindEnd:
			b.End = block.End
		}
		if each != nil {
			each(block)
		}
	}
	damage := (*format.DamageError)(nil)
	if errors.As(err, &damage) && damage.Short && strings.HasSuffix(path, objectstore.PartialSuffix) {
		err = fmt.Errorf("%w: the backup was interrupted; run it again", err)
	}
	err = cmp.Or(err, ctx.Err())
	if other, ok := errors.AsType[*format.NotBackupError](err); ok {
		err = fmt.Errorf("%s is %w", path, err)
		if unpack := unpackers[other.Compressed]; unpack != "" {
			if path != standardInput {
				unpack += " " + human.ShellLine(path)
			}
			err = fmt.Errorf("%w; decompress it first: %s | %s", err, unpack, command)
		}
		return nil, err
	}
	if err != io.EOF {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return b, nil
}

// sizeOf returns the size of a backup in bytes, or 0 if it is unknown.
func sizeOf(input io.Reader) int64 {
	switch s := input.(type) {
	case *os.File:
		if info, err := s.Stat(); err == nil {
			return info.Size()
		}
	case *plaintext:
		return s.size
	}
	return 0
}

// unpackers are the programs that decompress a format to standard output.
var unpackers = map[string]string{"gzip": "zcat", "zstd": "zstd -dc"}

// standardInput is the path of standard input in messages.
const standardInput = "standard input"

// DisplayName returns how messages name a path, which may be "-".
func DisplayName(path string) string {
	if path == "-" {
		return standardInput
	}
	return path
}

// IDs returns the sorted ids of the tenants that a file names or has inherited.
func (b *File) IDs() []string { return slices.Sorted(maps.Keys(b.Totals)) }

// plaintext reads a decrypted backup.
type plaintext struct {
	io.Reader
	size int64 // size is the stored size in bytes, or 0 if unknown.
}
