package pebble

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// maxLookups is how many keys of one group of writes, or of one page, are read from the database at once.
const maxLookups = 16

// errNotRead is the result of a lookup whose goroutine was ended by a fatal error of Pebble (see logger.Fatalf).
var errNotRead = errors.New("the storage engine has stopped")

// lookup is the read of one key from the database, and its result.
type lookup struct {
	entry
	valueLimit int
	err        error
}

func newLookup(key coord.Position, valueLimit int) *lookup {
	return &lookup{entry: entry{key: key}, valueLimit: valueLimit, err: errNotRead}
}

// loadAll makes lookups concurrently, and returns when all have ended.
// admit runs before each lookup, on any goroutine. An error of admit becomes the result of that lookup.
func (s *records) loadAll(lookups []*lookup, admit func() error) {
	var taken atomic.Int64
	var workers panics.Group
	var work func(worker int)
	work = func(worker int) {
		// Each worker starts the next one. So few are started if the disk responds faster than they get a processor.
		if worker < maxLookups && int(taken.Load())+1 < len(lookups) {
			workers.Go(func() { work(worker + 1) })
		}

		var buffer []byte
		for i := taken.Add(1); int(i) <= len(lookups); i = taken.Add(1) {
			l := lookups[i-1]
			err := admit()
			if err == nil {
				err = s.load(&l.entry, &buffer, l.valueLimit)
			}
			l.err = err
		}
	}

	defer workers.Wait()
	work(1)
}

// prefetcher finds the committed versions for the calls of one group. At the first key that the cache lacks, it looks
// up the keys of all remaining calls concurrently. The results stay valid until the group is committed.
type prefetcher struct {
	records   *records
	stall     *stallDetector
	remaining []*coord.Call // remaining begins with the call that the committer is deciding.
	now       time.Time     // now is the time at which the committer judges deadlines.
	fetched   map[*coord.Call]*lookup
}

// committed returns the committed version of the key of the first remaining call.
func (p *prefetcher) committed(call *coord.Call) (*entry, error) {
	if l := p.fetched[call]; l != nil {
		return &l.entry, l.err
	}
	records := p.records
	e := &entry{key: records.keyOf(call)}
	if records.cache.lookUp(e, valueLimitOf(call)) {
		return e, nil
	}

	first := newLookup(e.key, valueLimitOf(call))
	records.loadAll(append(p.uncached(), first), func() error {
		p.stall.progress() // A lookup that hangs shows as a stall once the others have ended.
		return nil
	})
	return &first.entry, first.err
}

// uncached gives each later call a lookup, and returns the lookups that the cache cannot serve.
func (p *prefetcher) uncached() (missed []*lookup) {
	records := p.records
	later := p.remaining[1:]
	p.fetched = make(map[*coord.Call]*lookup, len(later))
	for _, call := range later {
		isRead := call.Kind == coord.CallHead || call.Kind == coord.CallRead
		if isRead || expired(call, p.now) || layout.CheckKey(call.Keyspace, call.Key) != nil {
			continue
		}

		l := newLookup(records.keyOf(call), valueLimitOf(call))
		p.fetched[call] = l
		if records.cache.lookUp(&l.entry, l.valueLimit) {
			l.err = nil
		} else {
			missed = append(missed, l)
		}
	}
	return missed
}
