package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	"filippo.io/age"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/progress"
)

// Opener opens, decrypts and verifies backups, from a store or from files. The caller must close it.
// Verify is safe for concurrent use while the exported fields do not change.
type Opener struct {
	Stdin     io.Reader                    // Stdin is read for the path "-".
	Store     objectstore.Store            // Store is nil if the paths name plain files.
	Manifests map[string]*archive.Manifest // Manifests maps the paths of the store's backups to the manifests.
	// Tenants selects the tenants to read, in any order. Without any, all are read. Of a backup with an index, only
	// their parts are downloaded and verified. Any other backup, and standard input, is still verified as a whole.
	Tenants []string

	identities []age.Identity

	mu      sync.Mutex
	closers []io.Closer
	kept    int64 // kept counts the bytes of the parts that stay in memory.
}

// opened is a backup that is ready to be verified.
type opened struct {
	first      format.Blocks
	size       int64     // size is that of first in bytes, or 0 if it is unknown.
	afterFirst io.Closer // afterFirst, unless nil, frees what only first needs.

	again func() (format.Blocks, error) // See File for again and named, which may be nil.
	named func() ([]string, error)
}

// ReadIdentities reads files with the secret keys for encrypted backups.
func (o *Opener) ReadIdentities(files []string) error {
	for _, file := range files {
		identities, err := format.ReadIdentities(file)
		if err != nil {
			return err
		}
		o.identities = append(o.identities, identities...)
	}
	return nil
}

// Verify is like the function Verify, for the backup at a path. The result can be reopened until o is closed.
func (o *Opener) Verify(
	ctx context.Context, reporter progress.Reporter, path, command string, each func(*format.Block),
) (*File, error) {
	b := &File{Path: DisplayName(path), selected: slices.Compact(slices.Sorted(slices.Values(o.Tenants)))}
	backup, err := o.openParts(ctx, path, b.selected)
	if errors.Is(err, errReadWhole) {
		backup, err = o.openWhole(ctx, path, command)
	}
	if err != nil {
		return nil, err
	}
	if backup.afterFirst != nil {
		defer backup.afterFirst.Close()
	}

	b.again = backup.again
	b.named = backup.named
	if err := b.verify(ctx, reporter, backup.first, backup.size, each); err != nil {
		return nil, explain(err, b.Path, command)
	}
	return b, nil
}

// openWhole opens a backup for reading all its bytes.
func (o *Opener) openWhole(ctx context.Context, path, command string) (*opened, error) {
	input, reopen, err := o.open(ctx, path)
	if err != nil {
		return nil, err
	}
	first, err := format.NewReader(input)
	if err != nil {
		return nil, explain(err, DisplayName(path), command)
	}
	again := func() (format.Blocks, error) {
		input, err := reopen()
		if err != nil {
			return nil, err
		}
		r, err := format.NewReader(input)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", DisplayName(path), err)
		}
		return r, nil
	}
	return &opened{first: first, size: sizeOf(input), again: again}, nil
}

// Peek reads only the first block of a backup file, and leaves nothing open.
func (o *Opener) Peek(ctx context.Context, path string) (*format.Contents, error) {
	if info, err := os.Stat(path); path == "-" || (err == nil && !info.Mode().IsRegular()) {
		return nil, fmt.Errorf("%s is not a regular file", path) // A pipe can be read only once.
	}
	brief := &Opener{Store: o.Store, Manifests: o.Manifests, identities: o.identities}
	defer brief.Close()
	file, _, err := brief.open(ctx, path)
	if err != nil {
		return nil, err
	}
	reader, err := format.NewReader(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	first, err := reader.Next()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return first.Contents, nil
}

// Definitions returns the secondary indexes of a verified backup, also if Verify had no need to open its data.
func (o *Opener) Definitions(ctx context.Context, b *File) ([]coord.Index, error) {
	if m := o.Manifests[b.Path]; m == nil || !m.HasDefinitions || len(b.Contents.Definitions) > 0 {
		return b.Contents.Definitions, nil
	}
	contents, err := o.Peek(ctx, b.Path)
	if err != nil {
		return nil, err
	}
	return contents.Definitions, nil
}

// Revocations returns the revocations of a backup. Like Definitions, it may have to read the first block.
func (o *Opener) Revocations(ctx context.Context, b *File) ([]format.Revocation, error) {
	if m := o.Manifests[b.Path]; m == nil || !m.HasRevocations || len(b.Contents.Revocations) > 0 {
		return b.Contents.Revocations, nil
	}
	contents, err := o.Peek(ctx, b.Path)
	if err != nil {
		return nil, err
	}
	return contents.Revocations, nil
}

// open returns a reader for verifying a backup, and a function that reopens the backup.
// An object is downloaded twice, so that a restore needs no disk space.
func (o *Opener) open(
	ctx context.Context, path string,
) (first io.Reader, again func() (io.Reader, error), err error) {
	plain := func(stored io.Reader, size int64) (io.Reader, error) {
		r, err := format.Decrypt(stored, o.identities)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return &plaintext{r, size}, nil
	}

	if m := o.Manifests[path]; m != nil {
		again = func() (io.Reader, error) {
			object, err := archive.OpenData(ctx, o.Store, m)
			if err != nil {
				return nil, err
			}
			o.closeLater(object)
			return plain(object, m.Size)
		}
		first, err = again()
		return first, again, err
	}

	f, input, err := open(path, o.Stdin)
	if err != nil {
		return nil, nil, err
	}
	o.closeLater(f)
	first, err = plain(input, sizeOf(input))
	return first, func() (io.Reader, error) {
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return nil, err
		}
		return plain(f, sizeOf(f))
	}, err
}

func (o *Opener) closeLater(c io.Closer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closers = append(o.closers, c)
}

// Close closes all that o has opened.
func (o *Opener) Close() {
	for _, f := range o.closers {
		_ = f.Close() // Closing a file that was only read loses nothing.
	}
}
