package source

import (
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

// File is a backup that was read and is valid. With Opener.Tenants, it describes only those tenants, as if the backup
// had no others.
type File struct {
	Path     string // Path names the backup in messages.
	Contents *format.Contents
	End      *format.End                  // End has the totals of all tenants, whether selected or not.
	Totals   map[string]*format.TenantEnd // Totals has the totals of each tenant, by id.
	Settings map[string]*format.Tenant    // Settings has the settings of each tenant, by id.

	selected []string // selected is the sorted Opener.Tenants.
	again    func() (format.Blocks, error)
	named    func() ([]string, error) // named returns the ids of all tenants that the backup names.
}

// Reopen reads the backup from its start. It may pass over the tenants that are not selected. The file must come from
// Opener.Verify.
func (b *File) Reopen() (format.Blocks, error) { return b.again() }

// Selects reports whether the file was opened for a tenant. It says nothing of other tenants, not even their absence.
func (b *File) Selects(id string) bool {
	_, found := slices.BinarySearch(b.selected, id)
	return found || len(b.selected) == 0
}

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
	reader, err := format.NewReader(input)
	if err != nil {
		return nil, explain(err, path, command)
	}
	b := &File{Path: path}
	if err := b.verify(ctx, reporter, reader, sizeOf(input), each); err != nil {
		return nil, explain(err, path, command)
	}
	return b, nil
}

// verify reads all blocks, fills in b, and calls each (if not nil) with the blocks that concern the selected tenants.
// The size is that of the blocks in bytes, or 0 if it is unknown.
func (b *File) verify(
	ctx context.Context, reporter progress.Reporter, blocks format.Blocks, size int64, each func(*format.Block),
) error {
	var done atomic.Int64
	total := ""
	if size != 0 {
		total = " of " + human.Size(size)
	}
	defer reporter.Show(progress.Func(func() string { return "checked " + human.Size(done.Load()) + total }))()

	b.Totals = map[string]*format.TenantEnd{}
	b.Settings = map[string]*format.Tenant{}
	selected := true // selected is false within the part of another tenant.
	for ctx.Err() == nil {
		block, err := blocks.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		done.Add(block.Size)
		if block.Kind == format.KindTenant {
			selected = b.Selects(block.Tenant.ID)
		}
		if !selected && block.Kind != format.KindEnd {
			continue
		}
		b.note(block)
		if each != nil {
			each(block)
		}
	}
	return ctx.Err()
}

// note keeps what a block says of the backup or of a selected tenant.
func (b *File) note(block *format.Block) {
	switch block.Kind {
	case format.KindContents:
		all := block.Contents.Tenants
		if b.named == nil {
			b.named = func() ([]string, error) { return all, nil }
		}
		b.Contents = new(*block.Contents)
		b.Contents.Tenants = slices.DeleteFunc(slices.Clone(all), func(id string) bool { return !b.Selects(id) })
	case format.KindTenant:
		b.Settings[block.Tenant.ID] = block.Tenant
	case format.KindTenantEnd:
		b.Totals[block.TenantEnd.ID] = block.TenantEnd
	case format.KindEnd:
		b.End = block.End
	}
}

// explain adds the path and advice to the error of a verification.
func explain(err error, path, command string) error {
	if other, ok := errors.AsType[*format.NotBackupError](err); ok {
		err = fmt.Errorf("%s is %w", path, err)
		if unpack := unpackers[other.Compressed]; unpack != "" {
			if path != standardInput {
				unpack += " " + human.ShellLine(path)
			}
			err = fmt.Errorf("%w; decompress it first: %s | %s", err, unpack, command)
		}
		return err
	}
	damage := (*format.DamageError)(nil)
	if errors.As(err, &damage) && damage.Short && strings.HasSuffix(path, objectstore.PartialSuffix) {
		err = fmt.Errorf("%w: the backup was interrupted; run it again", err)
	}
	return fmt.Errorf("%s: %w", path, err)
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
