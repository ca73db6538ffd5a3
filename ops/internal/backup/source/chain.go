package source

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/human"
)

// Inherit gives the last file of a chain the tenants that it omits because they are unchanged.
func Inherit(files []*File) {
	last := files[len(files)-1]
	decided := map[string]bool{} // The newest file that mentions a tenant decides.
	for _, b := range slices.Backward(files) {
		for _, id := range b.Contents.Tenants {
			if b != last && !decided[id] && b.Has(id) {
				last.Settings[id] = b.Settings[id]
				last.Totals[id] = &format.TenantEnd{ID: id}
			}
			decided[id] = true
		}
		if !b.Contents.Sparse {
			return
		}
		for _, id := range b.Contents.Deleted {
			decided[id] = true
		}
	}
}

// CheckChain returns an error unless the files are a full backup and its incremental backups, in order.
func CheckChain(files []*File) error {
	for i, b := range files {
		sameID := func(f *File) bool { return f.Contents.ID == b.Contents.ID }
		if at := slices.IndexFunc(files[:i], sameID); at >= 0 {
			if files[at].Path == b.Path {
				return fmt.Errorf("%s is named twice", b.Path)
			}
			return fmt.Errorf("%s and %s are the same backup: name only one of them", files[at].Path, b.Path)
		}
		previous := b.Contents.Previous
		if (previous == nil && i == 0) || (previous != nil && i > 0 && previous.ID == files[i-1].Contents.ID) {
			if b.Contents.Format() != files[0].Contents.Format() {
				return fmt.Errorf("%s has format %d, and cannot continue a backup of format %d",
					b.Path, b.Contents.Format(), files[0].Contents.Format())
			}
			continue
		}
		if previous == nil {
			return fmt.Errorf("%s is a full backup: restore it without %s", b.Path, files[i-1].Path)
		}
		what := fmt.Sprintf("%s contains only what has changed since the backup of %s",
			b.Path, human.Time(previous.CreatedAt))
		if at := slices.IndexFunc(files, func(f *File) bool { return f.Contents.ID == previous.ID }); at >= 0 {
			return fmt.Errorf("%s: name it directly after that one, which is %s", what, files[at].Path)
		}
		return fmt.Errorf("%s, which is missing: name all files from the full backup on, oldest first", what)
	}
	return nil
}
