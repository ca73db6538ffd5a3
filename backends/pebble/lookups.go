package pebble

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// maxLookups is how many keys of one batch of writes, or of one page, are read from the database at once.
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
	readConcurrently(len(lookups), func(i int, buffer *[]byte) {
		l := lookups[i]
		err := admit()
		if err == nil {
			err = s.load(&l.entry, buffer, l.valueLimit)
		}
		l.err = err
	})
}

// readConcurrently calls read for each number below count, with a reusable buffer, and returns when all have ended.
func readConcurrently(count int, read func(i int, buffer *[]byte)) {
	var taken atomic.Int64
	var workers panics.Group
	var work func(worker int)
	work = func(worker int) {
		// Each worker starts the next one. So few are started if the disk responds faster than they get a processor.
		if worker < maxLookups && int(taken.Load())+1 < count {
			workers.Go(func() { work(worker + 1) })
		}
		var buffer []byte
		for i := taken.Add(1); int(i) <= count; i = taken.Add(1) {
			read(int(i-1), &buffer)
		}
	}
	defer workers.Wait()
	work(1)
}

// prefetcher finds the committed versions for the calls of one batch. At the first key that the cache lacks, it looks
// up the keys of all remaining calls concurrently. The results stay valid until the batch is committed.
type prefetcher struct {
	records   *records
	stall     *stallDetector
	remaining []*coord.Call // remaining begins with the call that the committer is deciding.
	now       time.Time     // now is the time at which the committer judges deadlines.
	fetched   map[keyOfCall]*lookup
}

// keyOfCall is a call's key with an index (see positionOf).
type keyOfCall struct {
	call  *coord.Call
	index int
}

// committed returns the committed version of key number i of the first remaining call.
func (p *prefetcher) committed(call *coord.Call, i int) (*entry, error) {
	if l := p.fetched[keyOfCall{call, i}]; l != nil {
		return &l.entry, l.err
	}
	records := p.records
	e := &entry{key: records.keyOf(call, i)}
	if records.cache.lookUp(e, valueLimitOf(call)) {
		return e, nil
	}

	first := newLookup(e.key, valueLimitOf(call))
	records.loadAll(append(p.uncached(i+1), first), func() error {
		p.stall.progress() // A lookup that hangs shows as a stall once the others have ended.
		return nil
	})
	return &first.entry, first.err
}

// uncached gives a lookup to each key of the remaining calls, from the first call's key number from on. It returns
// the lookups that the cache cannot serve.
func (p *prefetcher) uncached(from int) (missed []*lookup) {
	records := p.records
	p.fetched = make(map[keyOfCall]*lookup, len(p.remaining))
	for _, call := range p.remaining {
		for i := from; i < keysOf(call); i++ {
			valid := layout.CheckKey(call.Keyspace, positionOf(call, i).Key) == nil
			if !valid || !needsVersion(call, i) || expired(call, p.now) {
				continue
			}

			l := newLookup(records.keyOf(call, i), valueLimitOf(call))
			p.fetched[keyOfCall{call, i}] = l
			if records.cache.lookUp(&l.entry, l.valueLimit) {
				l.err = nil
			} else {
				missed = append(missed, l)
			}
		}
		from = 0
	}
	return missed
}

// needsVersion reports whether the committer's decision on a call depends on the version of its key number i.
func needsVersion(call *coord.Call, i int) bool {
	switch call.Kind {
	case coord.CallHead, coord.CallRead, coord.CallReleaseKeys:
		return false
	case coord.CallAcceptKeys:
		return call.Round.Keys[i].Version.Exists()
	}
	return true
}
