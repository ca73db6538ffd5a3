package archive

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
)

const (
	// neighbours is how many intact backups a search reads on each side of a time. One is too few, because a name
	// says when a backup began, and the moments of concurrent backups can have another order.
	neighbours = 3
)

// backupObject is the manifest or the data of a backup.
type backupObject struct {
	objectstore.Object
	Label
}

func (o backupObject) isManifest() bool { return strings.HasSuffix(o.Name, ManifestSuffix) }

// made returns when the backup began. A name from a clock that was ahead gives way to the store's clock.
func (o backupObject) made() time.Time {
	if o.Modified.Before(o.Began) {
		return o.Modified.UTC()
	}
	return o.Began
}

// Index knows the names of all backups in a store, and the manifests of the full and daily ones. It reads the
// manifests of frequent backups only on request. With each backup, it has all that the backup builds on.
type Index struct {
	Listing
	store   objectstore.Store
	objects map[string]objectstore.Object
	read    map[string]*Entry // read has the manifests that were asked for, by the backup's name.
	cached  map[string]*Entry // cached is the field read of an earlier index.
}

// OpenIndex lists a store. It does not read a manifest again that is unchanged since an earlier index, if one is given.
func OpenIndex(ctx context.Context, store objectstore.Store, earlier *Index) (*Index, error) {
	all, err := store.List(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b objectstore.Object) int { return strings.Compare(a.Name, b.Name) })
	x := &Index{store: store, objects: make(map[string]objectstore.Object, len(all)), read: map[string]*Entry{}}
	if earlier != nil {
		x.cached = earlier.read
	}
	for _, o := range all {
		x.objects[o.Name] = o
	}

	var names []string
	for _, listed := range all {
		l, ok := ParseName(listed.Name)
		if !ok {
			continue
		}
		o := backupObject{listed, l}
		if o.Level < Daily {
			x.frequent = append(x.frequent, o)
		} else if o.isManifest() {
			names = append(names, o.Backup)
		}
		if x.objects[o.Backup+ManifestSuffix].Name == "" {
			x.orphans = append(x.orphans, o.Name)
		}
	}
	return x, x.Load(ctx, names...)
}

// Entry returns the named backup, or nil unless its manifest was loaded.
func (x *Index) Entry(name string) *Entry { return x.read[name] }

// Load adds the named backups to the listing, with all that they build on. Unknown names are ignored.
func (x *Index) Load(ctx context.Context, names ...string) error {
	for len(names) > 0 {
		added, err := x.readNew(ctx, names)
		if err != nil {
			return err
		}
		names = nil
		for _, e := range added {
			names = append(names, e.Previous)
		}
	}

	x.Entries = slices.AppendSeq([]*Entry{}, maps.Values(x.read))
	x.sort()
	earlier := map[string]*Entry{}
	for _, e := range x.Entries {
		if e.Readable() {
			e.link(earlier[e.Previous], x.objects)
		}
		earlier[e.Name] = e
	}
	return nil
}

// readNew reads those of the named manifests that exist and were not read yet.
func (x *Index) readNew(ctx context.Context, names []string) (added []*Entry, _ error) {
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(objectstore.ReadsAtOnce)
	for _, name := range names {
		o, exists := x.objects[name+ManifestSuffix]
		if !exists || x.read[name] != nil {
			continue
		}
		e := &Entry{Label: LabelOf(name), written: o.Modified}
		x.read[name] = e
		added = append(added, e)
		if old := x.cached[name]; old != nil && old.Readable() && old.written.Equal(o.Modified) {
			e.Manifest = old.Manifest
			e.Kind = old.Kind
			e.Mark = old.Mark
			continue
		}
		e.Name = name
		e.Time = backupObject{o, e.Label}.made()
		reads.Go(func() error { return e.read(ctx, x.store, o.Size) })
	}
	return added, reads.Wait()
}

// LoadIf adds the frequent backups that match.
func (x *Index) LoadIf(ctx context.Context, matches func(Label) bool) error {
	var names []string
	for _, o := range x.frequent {
		if matches(o.Label) {
			names = append(names, o.Backup)
		}
	}
	return x.Load(ctx, names...)
}

// series returns the manifests of the frequent backups, with one sorted slice for each cluster and choice of tenants.
func (x *Index) series() [][]backupObject {
	type source struct{ cluster, only string }
	sources := map[string]source{}
	for _, e := range x.Entries {
		sources[e.Label.ID] = source{e.Cluster, e.Only}
	}
	series := map[source][]backupObject{}
	for _, o := range x.frequent {
		if of := sources[o.Chain]; o.isManifest() {
			series[of] = append(series[of], o)
		}
	}
	return slices.Collect(maps.Values(series))
}

// loadAround adds the nearest backups of each series on both sides of a time. A zero time adds the newest backups.
func (x *Index) loadAround(ctx context.Context, t time.Time) error {
	for _, series := range x.series() {
		split := len(series)
		if t.IsZero() {
			// A name from a wrong clock must not hide the newest backup.
			slices.SortStableFunc(series, byModified)
			if err := x.Load(ctx, slices.MaxFunc(series, byName).Backup); err != nil {
				return err
			}
		} else if i := slices.IndexFunc(series, func(o backupObject) bool { return o.Began.After(t) }); i >= 0 {
			split = i
		}

		slices.Reverse(series[:split])
		for _, side := range [][]backupObject{series[:split], series[split:]} {
			if err := x.loadFirst(ctx, side); err != nil {
				return err
			}
		}
	}
	return nil
}

func byModified(a, b backupObject) int { return a.Modified.Compare(b.Modified) }
func byName(a, b backupObject) int     { return strings.Compare(a.Name, b.Name) }

// loadFirst adds the first few backups. It looks past misdated ones, and past broken ones, so that an error can
// name one that is intact.
func (x *Index) loadFirst(ctx context.Context, manifests []backupObject) error {
	intact := 0
	for i, o := range manifests {
		if intact == neighbours || i == MaxChainLength {
			break
		}
		if err := x.Load(ctx, o.Backup); err != nil {
			return err
		}
		e := x.read[o.Backup]
		if err := x.checkTimes(ctx, e); err != nil {
			return err
		}
		if e.Readable() && e.Problem == "" && !e.Misdated {
			intact++
		}
	}
	return nil
}

// checkTimes loads the backups that may show entries to be misdated. For each entry, that is the frequent backup with
// the earliest name among those that were stored later. The store's clock only finds it, and the numbers decide.
func (x *Index) checkTimes(ctx context.Context, entries ...*Entry) error {
	var names []string
	for _, e := range entries {
		i := slices.IndexFunc(x.frequent, func(o backupObject) bool {
			return o.Modified.After(e.written) && o.isManifest()
		})
		if i >= 0 && x.frequent[i].Began.Before(e.Label.Began) {
			names = append(names, x.frequent[i].Backup)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return x.Load(ctx, names...)
}

// ReadNextPlace is like Listing.NextPlace, but also counts the frequent backups. It reads only the last one's manifest.
func (x *Index) ReadNextPlace(ctx context.Context) (Place, error) {
	p := x.NextPlace()
	manifests := slices.Concat(x.series()...)
	if len(manifests) == 0 {
		return p, nil
	}
	last := &Entry{Manifest: Manifest{Name: slices.MaxFunc(manifests, byModified).Backup}}
	err := last.read(ctx, x.store, x.objects[last.Name+ManifestSuffix].Size)
	p.Number = max(p.Number, last.Number+1)
	return p, err
}

// ListAround returns an index with the backups that are nearest to the given times; see loadAround.
func ListAround(ctx context.Context, store objectstore.Store, times ...time.Time) (*Index, error) {
	x, err := OpenIndex(ctx, store, nil)
	if err != nil {
		return nil, err
	}
	for _, t := range times {
		if err := x.loadAround(ctx, t); err != nil {
			return nil, err
		}
	}
	return x, x.checkTimes(ctx, x.Entries...)
}
