package backup

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/human"
)

// inherit gives the last file of a chain the tenants that it omits because they are unchanged.
func inherit(files []*backupFile) {
	last := files[len(files)-1]
	decided := map[string]bool{} // The newest file that mentions a tenant decides.
	for _, b := range slices.Backward(files) {
		for _, id := range b.contents.Tenants {
			if b != last && !decided[id] && b.has(id) {
				last.settings[id] = b.settings[id]
				last.tenants[id] = &TenantEnd{ID: id}
			}
			decided[id] = true
		}
		if !b.contents.Sparse {
			return
		}
		for _, id := range b.contents.Deleted {
			decided[id] = true
		}
	}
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
