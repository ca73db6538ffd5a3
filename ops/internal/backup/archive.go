package backup

import (
	"context"
	"fmt"
	"io"

	"filippo.io/age"
)

// archive opens and decrypts backups, from a store or from files.
type archive struct {
	stdin      io.Reader // stdin is read for the path "-".
	identities []age.Identity
	store      Store                // store is nil if the paths name plain files.
	manifests  map[string]*Manifest // manifests maps the paths of the store's backups to the manifests.
	opened     []io.Closer
}

func (a *archive) readIdentities(files []string) error {
	for _, file := range files {
		identities, err := readIdentities(file)
		if err != nil {
			return err
		}
		a.identities = append(a.identities, identities...)
	}
	return nil
}

// open returns a reader for verifying a backup, and a function that reopens the backup for the restore.
// An object is downloaded twice, so that a restore needs no disk space.
func (a *archive) open(
	ctx context.Context, path string,
) (first io.Reader, again func() (io.Reader, error), err error) {
	plain := func(source io.Reader) (io.Reader, error) {
		p, err := decrypt(source, a.identities)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return p, nil
	}
	if m := a.manifests[path]; m != nil {
		again = func() (io.Reader, error) {
			object, err := openVerified(ctx, a.store, m)
			if err != nil {
				return nil, err
			}
			a.opened = append(a.opened, object)
			return plain(object)
		}
		first, err = again()
		return first, again, err
	}
	f, source, err := open(path, a.stdin)
	if err != nil {
		return nil, nil, err
	}
	a.opened = append(a.opened, f)
	first, err = plain(source)
	return first, func() (io.Reader, error) {
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return nil, err
		}
		return plain(f)
	}, err
}

func (a *archive) close() {
	for _, f := range a.opened {
		_ = f.Close() // Closing a file that was only read loses nothing.
	}
}
