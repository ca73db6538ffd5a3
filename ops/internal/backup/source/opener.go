package source

import (
	"context"
	"fmt"
	"io"
	"os"

	"filippo.io/age"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/progress"
)

// Opener opens, decrypts and verifies backups, from a store or from files. The caller must close it.
type Opener struct {
	Stdin     io.Reader                    // Stdin is read for the path "-".
	Store     objectstore.Store            // Store is nil if the paths name plain files.
	Manifests map[string]*archive.Manifest // Manifests maps the paths of the store's backups to the manifests.

	identities []age.Identity
	opened     []io.Closer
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
	first, again, err := o.open(ctx, path)
	if err != nil {
		return nil, err
	}
	b, err := Verify(ctx, reporter, DisplayName(path), first, command, each)
	if err != nil {
		return nil, err
	}
	b.again = again
	return b, nil
}

// PeekID reads only the id of a backup file.
func (o *Opener) PeekID(ctx context.Context, path string) (string, error) {
	if info, err := os.Stat(path); path == "-" || (err == nil && !info.Mode().IsRegular()) {
		return "", fmt.Errorf("%s is not a regular file", path) // A pipe can be read only once.
	}
	file, _, err := o.open(ctx, path)
	if err != nil {
		return "", err
	}
	reader, err := format.NewReader(file)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	first, err := reader.Next()
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return first.Contents.ID, nil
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
			o.opened = append(o.opened, object)
			return plain(object, m.Size)
		}
		first, err = again()
		return first, again, err
	}

	f, input, err := open(path, o.Stdin)
	if err != nil {
		return nil, nil, err
	}
	o.opened = append(o.opened, f)
	first, err = plain(input, sizeOf(input))
	return first, func() (io.Reader, error) {
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return nil, err
		}
		return plain(f, sizeOf(f))
	}, err
}

// Close closes all that o has opened.
func (o *Opener) Close() {
	for _, f := range o.opened {
		_ = f.Close() // Closing a file that was only read loses nothing.
	}
}
