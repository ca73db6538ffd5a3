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

// AllIDs returns the sorted ids of the tenants that a chain names, also of those that are not selected. It may read the
// files' indexes, and is meant for messages.
func AllIDs(files []*File) ([]string, error) {
	last := files[len(files)-1]
	if len(last.selected) == 0 {
		return last.IDs(), nil
	}
	var ids, deleted []string
	for _, b := range slices.Backward(files) {
		named, err := b.named()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", b.Path, err)
		}
		for _, id := range named {
			if !slices.Contains(deleted, id) {
				ids = append(ids, id)
			}
		}
		if !b.Contents.Sparse {
			break
		}
		deleted = append(deleted, b.Contents.Deleted...)
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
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
