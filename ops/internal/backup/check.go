package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// backupFile is a backup that was read completely and is valid.
type backupFile struct {
	path     string
	again    func() (io.Reader, error) // again reopens the backup from the start. A restore or an undo sets it.
	contents *Contents
	end      *End
	tenants  map[string]*TenantEnd
	settings map[string]*Tenant
	refused  map[string]error // refused says for a tenant why a coordinator would refuse one of the versions.
	// orders has the order of each tenant's keys. Only a restore sets orders.
	orders map[string]*keyOrder
}

// has reports whether a tenant can be restored from the backup.
func (b *backupFile) has(id string) bool {
	t := b.tenants[id]
	return t != nil && !t.Gone && t.Missing == ""
}

// CheckResult describes a backup file that is complete and valid.
type CheckResult struct {
	*Contents
	Path     string       `json:"-"`
	Totals   []*TenantEnd `json:"totals"` // Totals has one entry for each tenant.
	Versions int64        `json:"versions"`
	Bytes    int64        `json:"bytes"`
}

func (b *backupFile) checked() CheckResult {
	c := CheckResult{Contents: b.contents, Path: b.path, Versions: b.end.Versions, Bytes: b.end.Bytes}
	for _, id := range c.Tenants {
		c.Totals = append(c.Totals, b.tenants[id])
	}
	return c
}

// checkBackup reads and verifies a whole backup, and calls each (if not nil) with every block. For a compressed
// file, the error suggests a pipeline such as "zcat FILE | COMMAND", in which COMMAND is the argument command.
func checkBackup(
	ctx context.Context, reporter progress.Reporter, path string, source io.Reader, command string, each func(*Block),
) (*backupFile, error) {
	b := &backupFile{path: path, tenants: map[string]*TenantEnd{}, settings: map[string]*Tenant{}}
	var done atomic.Int64
	total := ""
	if size := sizeOf(source); size != 0 {
		total = " of " + human.Size(size)
	}
	defer reporter.Show(progress.Func(func() string { return "checked " + human.Size(done.Load()) + total }))()
	reader, err := NewReader(source)
	for err == nil && ctx.Err() == nil {
		var block *Block
		if block, err = reader.Next(); err != nil {
			break
		}
		done.Store(block.Offset)
		switch block.Kind {
		case KindContents:
			b.contents = block.Contents
		case KindTenant:
			b.settings[block.Tenant.ID] = block.Tenant
		case KindTenantEnd:
			b.tenants[block.TenantEnd.ID] = block.TenantEnd
		case KindEnd:
			b.end = block.End
		}
		if each != nil {
			each(block)
		}
	}
	damage := (*DamageError)(nil)
	if errors.As(err, &damage) && damage.Short && strings.HasSuffix(path, partialSuffix) {
		err = fmt.Errorf("%w: the backup was interrupted; run it again", err)
	}
	err = cmp.Or(err, ctx.Err())
	if other, ok := errors.AsType[*NotBackupError](err); ok {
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
func sizeOf(source io.Reader) int64 {
	switch s := source.(type) {
	case *os.File:
		if info, err := s.Stat(); err == nil {
			return info.Size()
		}
	case *plaintext:
		return s.size
	case *verifiedObject:
		return s.manifest.Size
	}
	return 0
}

// unpackers are the programs that decompress a format to standard output.
var unpackers = map[string]string{"gzip": "zcat", "zstd": "zstd -dc"}

// standardInput is the path of standard input in messages.
const standardInput = "standard input"

// read opens and checks a file, and counts the versions to restore. It passes each tenant's selected versions to see.
func (r *restoreJob) read(ctx context.Context, path string, see func(string, []*Version)) (*backupFile, error) {
	source, again, err := r.open(ctx, path)
	if err != nil {
		return nil, err
	}
	paths := slices.Clone(r.paths)
	if at := slices.Index(paths, path); at >= 0 {
		paths[at] = "-"
	}
	if path == "-" {
		path = standardInput
	}
	selected := int64(0) // selected counts the current tenant's versions that match RestoreOptions.Prefixes.
	tenant := ""
	refused := map[string]error{}
	orders := map[string]*keyOrder{}
	b, err := checkBackup(ctx, r.reporter, path, source, r.opts.CommandLine(paths), func(b *Block) {
		switch b.Kind {
		case KindTenant:
			tenant = b.Tenant.ID
			selected = 0
			orders[tenant] = newKeyOrder(tenant)
		case KindVersions:
			orders[tenant].add(b.Versions.Versions)
			versions := r.selected(b.Versions.Versions)
			selected += int64(len(versions))
			see(tenant, versions)
			if err := checkVersions(versions); err != nil && refused[tenant] == nil {
				refused[tenant] = fmt.Errorf("tenant %q cannot be restored: %s: %w", tenant, path, err)
			}
		case KindTenantEnd:
			id := b.TenantEnd.ID
			if (r.opts.Tenant == "" || r.opts.Tenant == id) && !b.TenantEnd.Gone && b.TenantEnd.Missing == "" {
				r.versions += selected
			}
		}
	})
	if err != nil {
		return nil, err
	}
	b.again = again
	b.refused = refused
	b.orders = orders
	return b, nil
}

// checkVersions returns the error with which a coordinator would refuse to import the versions.
func checkVersions(versions []*Version) error {
	for _, v := range versions {
		head, _, err := headcodec.DecodeHead(v.Head, nil)
		if err = cmp.Or(err, check.Version(v.Key, &coord.Version{Head: head, Value: v.Value})); err != nil {
			return fmt.Errorf("key %q: %w", v.Key, err)
		}
	}
	return nil
}

// belongTogether returns an error unless the files are a full backup and its incremental backups, in order.
func belongTogether(files []*backupFile) error {
	for i, b := range files {
		sameID := func(f *backupFile) bool { return f.contents.ID == b.contents.ID }
		if at := slices.IndexFunc(files[:i], sameID); at >= 0 {
			if files[at].path == b.path {
				return fmt.Errorf("%s is named twice", b.path)
			}
			return fmt.Errorf("%s and %s are the same backup: name only one of them", files[at].path, b.path)
		}
		previous := b.contents.Previous
		if (previous == nil && i == 0) || (previous != nil && i > 0 && previous.ID == files[i-1].contents.ID) {
			if b.contents.format() != files[0].contents.format() {
				return fmt.Errorf("%s has format %d, and cannot continue a backup of format %d",
					b.path, b.contents.format(), files[0].contents.format())
			}
			continue
		}
		if previous == nil {
			return fmt.Errorf("%s is a full backup: restore it without %s", b.path, files[i-1].path)
		}
		what := fmt.Sprintf("%s contains only what has changed since the backup of %s",
			b.path, human.Time(previous.CreatedAt))
		if at := slices.IndexFunc(files, func(f *backupFile) bool { return f.contents.ID == previous.ID }); at >= 0 {
			return fmt.Errorf("%s: name it directly after that one, which is %s", what, files[at].path)
		}
		return fmt.Errorf("%s, which is missing: name all files from the full backup on, oldest first", what)
	}
	return nil
}
