package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/pairdb/coordinator/ops/internal/backup"
)

// backupFile is a backup that was read completely and is valid.
type backupFile struct {
	path     string
	file     *os.File
	contents *backup.Contents
	end      *backup.End
	tenants  map[string]*backup.TenantEnd
}

// checkResult is the result of restore -check.
type checkResult struct {
	*backup.Contents
	Totals   []*backup.TenantEnd `json:"totals"` // of each tenant
	Versions int64               `json:"versions"`
	Bytes    int64               `json:"bytes"`
}

func (b *backupFile) checked() checkResult {
	c := checkResult{b.contents, nil, b.end.Versions, b.end.Bytes}
	for _, id := range c.Tenants {
		c.Totals = append(c.Totals, b.tenants[id])
	}
	return c
}

// describe prints what the file contains.
func (b *backupFile) describe(w io.Writer) error {
	c := b.contents
	what := ""
	if c.Previous != nil {
		what = "\nit continues the backup of " + moment(c.Previous.CreatedAt)
	}
	if _, err := fmt.Fprintf(w, "%s is complete: %s of %s, %s\nbacked up at %s by coordinator %s from %s%s\n\n",
		b.path, count(b.end.Versions, "version"), count(int64(len(c.Tenants)), "tenant"), size(b.end.Bytes), moment(c.CreatedAt), c.Version,
		count(int64(len(c.Nodes)), "storage node"), what); err != nil || len(c.Tenants) == 0 {
		return err
	}
	rows := [][]string{{"TENANT", "VERSIONS", "SIZE"}}
	var gone []string
	for _, id := range c.Tenants {
		t := b.tenants[id]
		rows = append(rows, []string{id, fmt.Sprint(t.Versions), size(t.Bytes)})
		if t.Gone {
			gone = append(gone, id)
		}
	}
	if err := table(w, rows); err != nil || len(gone) == 0 {
		return err
	}
	return paragraphs(w, "Deleted during the backup, and not restored: "+enumerate("and", gone...))
}

// checkLine describes the progress of a check.
type checkLine struct{ done, all atomic.Int64 }

func (l *checkLine) String() string {
	if l.all.Load() == 0 { // standard input
		return "checked " + size(l.done.Load())
	}
	return fmt.Sprintf("checked %s of %s", size(l.done.Load()), size(l.all.Load()))
}

// checkBackup reads a whole backup. Each may be nil. If the file is compressed, the error says how
// to pass it to command, which reads standard input.
func (in *invocation) checkBackup(ctx context.Context, path string, source io.Reader, command string, each func(*backup.Block)) (*backupFile, error) {
	b := &backupFile{path: path, tenants: map[string]*backup.TenantEnd{}}
	var line checkLine
	if f, ok := source.(*os.File); ok {
		if info, err := f.Stat(); err == nil {
			line.all.Store(info.Size())
		}
	}
	defer in.show(&line)()
	reader, err := backup.NewReader(source)
	for err == nil && ctx.Err() == nil {
		var block *backup.Block
		if block, err = reader.Next(); err != nil {
			break
		}
		line.done.Store(block.Offset)
		switch block.Kind {
		case backup.KindContents:
			b.contents = block.Contents
		case backup.KindTenantEnd:
			b.tenants[block.TenantEnd.ID] = block.TenantEnd
		case backup.KindEnd:
			b.end = block.End
		}
		if each != nil {
			each(block)
		}
	}
	if damage := (*backup.DamageError)(nil); errors.As(err, &damage) && damage.Short && strings.HasSuffix(path, ".partial") {
		err = fmt.Errorf("%w: the backup was interrupted; run it again to complete it", err)
	}
	if err == nil {
		err = ctx.Err()
	}
	if other := (*backup.NotBackupError)(nil); errors.As(err, &other) {
		err = fmt.Errorf("%s is %w", path, err)
		if unpack := unpackers[other.Compressed]; unpack != "" {
			if path != standardInput {
				unpack += " " + shellLine(path)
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

// unpackers are the programs that decompress a format to standard output.
var unpackers = map[string]string{"gzip": "zcat", "zstd": "zstd -dc"}

// standardInput is the path of standard input in messages.
const standardInput = "standard input"

// read opens and checks a file, and counts its versions.
func (r *restoring) read(ctx context.Context, path string) (*backupFile, error) {
	f, source, err := r.in.open(path)
	if err != nil {
		return nil, err
	}
	paths := slices.Clone(r.in.args)
	paths[slices.Index(paths, path)] = "-"
	if path == "-" {
		path = standardInput
	}
	selected := int64(0) // of the tenant's versions
	b, err := r.in.checkBackup(ctx, path, source, r.line(paths), func(b *backup.Block) {
		switch b.Kind {
		case backup.KindTenant:
			selected = 0
		case backup.KindVersions:
			selected += int64(len(r.selected(b.Versions.Versions)))
		case backup.KindTenantEnd:
			if id := b.TenantEnd.ID; (r.only == "" || r.only == id) && !b.TenantEnd.Gone {
				r.versions += selected
			}
		}
	})
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	b.file = f
	return b, nil
}

// belongTogether returns an error unless the files are a full backup and the incremental
// ones that continue it, in order.
func belongTogether(files []*backupFile) error {
	for i, b := range files {
		if at := slices.IndexFunc(files[:i], func(f *backupFile) bool { return f.contents.ID == b.contents.ID }); at >= 0 {
			if files[at].path == b.path {
				return fmt.Errorf("%s is named twice", b.path)
			}
			return fmt.Errorf("%s and %s are the same backup: name only one of them", files[at].path, b.path)
		}
		previous := b.contents.Previous
		if previous == nil && i == 0 || previous != nil && i > 0 && previous.ID == files[i-1].contents.ID {
			continue
		}
		if previous == nil {
			return fmt.Errorf("%s is a full backup: restore it without %s", b.path, files[i-1].path)
		}
		what := fmt.Sprintf("%s contains only what has changed since the backup of %s", b.path, moment(previous.CreatedAt))
		if at := slices.IndexFunc(files, func(f *backupFile) bool { return f.contents.ID == previous.ID }); at >= 0 {
			return fmt.Errorf("%s: name it directly after that one, which is %s", what, files[at].path)
		}
		return fmt.Errorf("%s, which is missing: name all files from the full backup on, oldest first", what)
	}
	return nil
}
