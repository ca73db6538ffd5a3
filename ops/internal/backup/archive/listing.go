package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/human"
)

// Entry is a backup in a Store. An entry with an unreadable manifest has only Name, Time and Problem.
type Entry struct {
	Manifest
	Kind    string `json:"kind"`              // Kind is "full" or "incremental".
	Problem string `json:"problem,omitempty"` // Problem says why the backup cannot be restored.
	// Misdated is set if a backup with a higher number has an earlier time. One of the two clocks was wrong, so the
	// entry is never chosen by its time; see ByTime.
	Misdated bool `json:"misdated,omitempty"`

	Label  Label  `json:"-"`
	Mark   []byte `json:"-"` // Mark is kept from the omitted Base.
	Parent *Entry `json:"-"` // Parent is the entry that Previous names, or nil if there is none.

	written time.Time // written is when the manifest was stored, by the store's clock.
	touched bool      // touched is set if the data object was modified after the manifest.
}

// Readable reports whether the entry's manifest was read from a store.
func (e *Entry) Readable() bool { return e.Kind != "" }

// When formats the time of the backup for messages.
func (e *Entry) When() string { return human.Time(e.Time.Unix()) }

// Lineage returns the backups that a restore of e needs: the full backup, and then the incremental backups up to e.
func (e *Entry) Lineage() (all []*Entry) {
	for ; e != nil; e = e.Parent {
		all = append(all, e)
	}
	slices.Reverse(all)
	return all
}

// AsBase returns a copy of the manifest that has at least the mark, so that a new backup can build on it.
func (e *Entry) AsBase() *Manifest {
	m := e.Manifest
	if m.Base == nil {
		m.Base = &Base{Mark: e.Mark}
	}
	return &m
}

// Depth returns the length of e's chain.
func (e *Entry) Depth() (n int) {
	for ; e != nil; e = e.Parent {
		n++
	}
	return n
}

// Listing is what a Store contains. Frequent backups may lack an entry; see Index.
type Listing struct {
	Entries []*Entry // Entries is sorted oldest first.
	orphans []string // orphans names the data objects that have no manifest.
	// frequent has the objects of all hourly and minute backups, sorted by name.
	frequent []backupObject
}

// List returns the backups in a store, oldest first. List reads only the manifests.
func List(ctx context.Context, store objectstore.Store) ([]*Entry, error) {
	l, err := list(ctx, store)
	return l.Entries, err
}

// list reads all manifests of a store.
func list(ctx context.Context, store objectstore.Store) (Listing, error) {
	x, err := OpenIndex(ctx, store, nil)
	if err != nil {
		return Listing{}, err
	}
	err = x.LoadIf(ctx, func(Label) bool { return true })
	return x.Listing, err
}

// sort orders the entries, oldest first, and drops those whose manifests were removed meanwhile. An unreadable
// manifest has no number, and is placed by its time.
func (l *Listing) sort() {
	all := l.Entries
	l.Entries = slices.DeleteFunc(slices.Clone(all), func(e *Entry) bool { return !e.Readable() })
	slices.SortFunc(l.Entries, func(a, b *Entry) int { return a.compare(&b.Manifest) })
	markMisdated(l.Entries)
	for _, e := range all {
		if !e.Readable() && e.Problem != "" {
			before := l.Last(func(other *Entry) bool { return !other.Time.After(e.Time) })
			l.Entries = slices.Insert(l.Entries, slices.Index(l.Entries, before)+1, e)
		}
	}
}

// markMisdated sets Entry.Misdated. The entries are readable, and sorted oldest first.
func markMisdated(entries []*Entry) {
	var earliest time.Time // earliest is the least time of the later backups.
	for _, e := range slices.Backward(entries) {
		if !earliest.IsZero() && e.Time.After(earliest) {
			e.Misdated = true
		} else {
			earliest = e.Time
		}
	}
}

// ByTime returns the entries that may be chosen by their time, earliest first. It does not change its argument.
func ByTime(entries []*Entry) []*Entry {
	dated := slices.DeleteFunc(slices.Clone(entries), func(e *Entry) bool { return e.Misdated })
	slices.SortStableFunc(dated, func(a, b *Entry) int { return a.Time.Compare(b.Time) })
	return dated
}

// NextPlace returns the place of a new backup.
func (l Listing) NextPlace() (p Place) {
	if last := l.Last((*Entry).Readable); last != nil {
		p.After = last.place().After
	}
	for _, e := range l.Entries {
		p.Number = max(p.Number, e.Number)
	}
	p.Number++
	return p
}

// read fills the entry from its manifest of size bytes. The entry stays unchanged if another command has just removed
// the manifest.
func (e *Entry) read(ctx context.Context, store objectstore.Store, size int64) error {
	switch m, err := readSummary(ctx, store, e.Name, size); {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, ErrUnreadable):
		e.Problem = err.Error()
	case err != nil:
		return err
	default:
		e.Manifest = *m
		e.Kind = "full"
		e.Mark = m.Base.Mark
		e.Base = nil
		if e.Previous != "" {
			e.Kind = "incremental"
		}
	}
	return nil
}

// link connects e to the preceding backup, and sets Problem if e cannot be restored.
func (e *Entry) link(previous *Entry, objects map[string]objectstore.Object) {
	data, exists := objects[e.DataObject()]
	e.Parent = previous
	e.touched = data.Modified.After(objects[e.Name+ManifestSuffix].Modified)
	switch {
	case !exists:
		e.Problem = e.DataObject() + " is missing"
	case data.Size != e.Size:
		e.Problem = fmt.Sprintf("%s has %d bytes instead of %d", e.DataObject(), data.Size, e.Size)
	case previous != nil && previous.Readable() &&
		(previous.Chain != e.Chain || previous.Cluster != e.Cluster ||
			previous.Only != e.Only || previous.OneMoment != e.OneMoment):
		e.Problem = fmt.Sprintf("%s cannot continue %s, which is of another chain, cluster, tenant or format",
			e.Name, e.Previous)
	case previous != nil:
		e.Problem = previous.Problem
	case e.Previous != "":
		e.Problem = e.Previous + ManifestSuffix + " is missing"
	}
}

// needs reports whether an incremental backup may build on a data object that has no manifest. If a backup's
// predecessor has lost its manifest, every object between the full backup and that backup counts as needed.
func (l Listing) needs(orphan string) bool {
	lost, _ := ParseName(orphan)
	if slices.ContainsFunc(l.frequent, func(o backupObject) bool { return o.Chain == lost.ID }) {
		return true
	}
	return slices.ContainsFunc(l.Entries, func(e *Entry) bool {
		lacksParent := e.Previous != "" && e.Parent == nil
		return lacksParent && !lost.Began.Before(LabelOf(e.Chain).Began) && lost.Began.Before(e.Time)
	})
}

// Last returns the newest entry that matches, or nil.
func (l Listing) Last(matches func(*Entry) bool) *Entry {
	for _, e := range slices.Backward(l.Entries) {
		if matches(e) {
			return e
		}
	}
	return nil
}

// LastForeign returns the newest backup of any other cluster than the given one, or nil.
func (l Listing) LastForeign(cluster string) *Entry {
	return l.Last(func(e *Entry) bool { return e.Readable() && e.Cluster != cluster })
}
