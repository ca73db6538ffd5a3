package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/human"
)

// Entry is a backup in a Store. An entry with an unreadable manifest has only Name, Time and Problem.
type Entry struct {
	Manifest
	Kind    string `json:"kind"`              // Kind is "full" or "incremental".
	Problem string `json:"problem,omitempty"` // Problem says why the backup cannot be restored.

	label    label  `json:"-"`
	mark     []byte `json:"-"` // mark is kept from the omitted Base.
	previous *Entry `json:"-"` // previous is the entry that Previous names, or nil if there is none.

	written time.Time // written is when the manifest was stored, by the store's clock.
	touched bool      // touched is set if the data object was modified after the manifest.
}

// readable reports whether the entry's manifest was read from a store.
func (e *Entry) readable() bool { return e.Kind != "" }

// when formats the time of the backup for messages.
func (e *Entry) when() string { return human.Time(e.Time.Unix()) }

// chain returns the backups that a restore of e needs: the full backup, and then the incremental backups up to e.
func (e *Entry) chain() (all []*Entry) {
	for ; e != nil; e = e.previous {
		all = append(all, e)
	}
	slices.Reverse(all)
	return all
}

// asBase returns a copy of the manifest that has at least the mark, so that a new backup can build on it.
func (e *Entry) asBase() *Manifest {
	m := e.Manifest
	if m.Base == nil {
		m.Base = &Base{Mark: e.mark}
	}
	return &m
}

// depth returns the length of e's chain.
func (e *Entry) depth() (n int) {
	for ; e != nil; e = e.previous {
		n++
	}
	return n
}

// listing is what a Store contains. Frequent backups may lack an entry; see Index.
type listing struct {
	entries []*Entry // entries is sorted oldest first.
	orphans []string // orphans names the data objects that have no manifest.
	// frequent has the objects of all hourly and minute backups, sorted by name.
	frequent []backupObject
}

// List returns the backups in a store, oldest first. List reads only the manifests.
func List(ctx context.Context, store Store) ([]*Entry, error) {
	l, err := list(ctx, store)
	return l.entries, err
}

// list reads all manifests of a store.
func list(ctx context.Context, store Store) (listing, error) {
	x, err := openIndex(ctx, store, nil)
	if err != nil {
		return listing{}, err
	}
	err = x.loadIf(ctx, func(label) bool { return true })
	return x.listing, err
}

// sort orders the entries, oldest first, and drops those whose manifests were removed meanwhile. An unreadable
// manifest has no number, and is placed by its time.
func (l *listing) sort() {
	all := l.entries
	l.entries = slices.DeleteFunc(slices.Clone(all), func(e *Entry) bool { return !e.readable() })
	slices.SortFunc(l.entries, func(a, b *Entry) int { return a.compare(&b.Manifest) })
	for _, e := range all {
		if !e.readable() && e.Problem != "" {
			before := l.last(func(other *Entry) bool { return !other.Time.After(e.Time) })
			l.entries = slices.Insert(l.entries, slices.Index(l.entries, before)+1, e)
		}
	}
}

// next returns the place of a new backup.
func (l listing) next() (p Place) {
	if last := l.last((*Entry).readable); last != nil {
		p.After = last.place().After
	}
	for _, e := range l.entries {
		p.Number = max(p.Number, e.Number)
	}
	p.Number++
	return p
}

// read fills the entry from the manifest. The entry stays unchanged if another command has just removed the manifest.
func (e *Entry) read(ctx context.Context, store Store) error {
	switch m, err := readManifest(ctx, store, e.Name); {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, errUnreadable):
		e.Problem = err.Error()
	case err != nil:
		return err
	default:
		e.Manifest = *m
		e.Kind = "full"
		e.mark = m.Base.Mark
		e.Base = nil
		if e.Previous != "" {
			e.Kind = "incremental"
		}
	}
	return nil
}

// link connects e to the preceding backup, and sets Problem if e cannot be restored.
func (e *Entry) link(previous *Entry, objects map[string]Object) {
	data, exists := objects[e.object()]
	e.previous = previous
	e.touched = data.Modified.After(objects[e.Name+manifestSuffix].Modified)
	switch {
	case !exists:
		e.Problem = e.object() + " is missing"
	case data.Size != e.Size:
		e.Problem = fmt.Sprintf("%s has %d bytes instead of %d", e.object(), data.Size, e.Size)
	case previous != nil && previous.readable() &&
		(previous.Chain != e.Chain || previous.Cluster != e.Cluster ||
			previous.Only != e.Only || previous.OneMoment != e.OneMoment):
		e.Problem = fmt.Sprintf("%s cannot continue %s, which is of another chain, cluster, tenant or format",
			e.Name, e.Previous)
	case previous != nil:
		e.Problem = previous.Problem
	case e.Previous != "":
		e.Problem = e.Previous + manifestSuffix + " is missing"
	}
}

// needs reports whether an incremental backup may build on a data object that has no manifest. If a backup's
// predecessor has lost its manifest, every object between the full backup and that backup counts as needed.
func (l listing) needs(orphan string) bool {
	lost, _ := parseName(orphan)
	if slices.ContainsFunc(l.frequent, func(o backupObject) bool { return o.chain == lost.id }) {
		return true
	}
	return slices.ContainsFunc(l.entries, func(e *Entry) bool {
		gap := e.Previous != "" && e.previous == nil
		return gap && !lost.began.Before(labelOf(e.Chain).began) && lost.began.Before(e.Time)
	})
}

// last returns the newest entry that matches, or nil.
func (l listing) last(matches func(*Entry) bool) *Entry {
	for _, e := range slices.Backward(l.entries) {
		if matches(e) {
			return e
		}
	}
	return nil
}

// lastForeign returns the newest backup of any other cluster than the given one, or nil.
func (l listing) lastForeign(cluster string) *Entry {
	return l.last(func(e *Entry) bool { return e.readable() && e.Cluster != cluster })
}
