package watch

import (
	"iter"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

// minWindow is how many changes a window keeps at any age. A watch may sleep
// through that many reports of a version that it has sent, and still finds its position in the window.
const minWindow = 8

// audience is the set of a keyspace's watches that have the same prefix. feed.mu guards an audience.
type audience struct {
	prefix  string
	watches map[*watch]struct{}
	// windows has the part of each tail that concerns the prefix. A watch that reads a window passes
	// the changes of other keys without visiting them, even after the tail has dropped them.
	windows map[*tail]*window
}

func (a *audience) wake() {
	for w := range a.watches {
		w.signal()
	}
}

// window holds changes from one node's change log, oldest first.
type window struct {
	begin uint64 // begin is the position after which no change is missing from news.
	news  []coord.KeyChange
}

// after returns the changes that follow a position. Later changes of the window do not affect the result.
func (w *window) after(position uint64) []coord.KeyChange {
	i := sort.Search(len(w.news), func(i int) bool { return w.news[i].At > position })
	return slices.Clip(w.news[i:])
}

// dropThrough forgets the changes up to a position, except for the newest minWindow changes.
func (w *window) dropThrough(position uint64) {
	for len(w.news) > minWindow && w.news[0].At <= position {
		// Reslicing avoids a copy for each change. A later append frees the dropped changes,
		// unless the keys fall quiet.
		w.begin = w.news[0].At
		w.news = w.news[1:]
		if len(w.news) == minWindow {
			w.news = slices.Clone(w.news)
		}
	}
}

// audiences finds the watches of a key, with one lookup for each length of prefix that is in use.
type audiences struct {
	byPrefix map[string]*audience
	lengths  map[int]int     // lengths counts the prefixes of each length.
	filter   coord.KeyFilter // filter selects at least the keys of all audiences.
	shrunk   time.Time       // shrunk is when the first audience left that filter still includes, or zero.
}

// add enters a watch into the audience of its prefix. The windows of a new audience begin at the ends of the tails.
func (s *audiences) add(w *watch, tails map[uint64]*tail) {
	prefix := w.req.Prefix
	w.audience = s.byPrefix[prefix]
	if w.audience == nil {
		w.audience = &audience{prefix: prefix, watches: map[*watch]struct{}{}, windows: map[*tail]*window{}}
		for _, t := range tails {
			t.admit(w.audience)
		}
		s.filter = widen(s.filter, prefix)
		s.byPrefix[prefix] = w.audience
		s.lengths[len(prefix)]++
	}
	w.audience.watches[w] = struct{}{}
}

func (s *audiences) remove(w *watch) {
	prefix := w.req.Prefix
	delete(w.audience.watches, w)
	if len(w.audience.watches) > 0 {
		return
	}
	for t := range w.audience.windows {
		delete(t.newcomers, w.audience)
	}
	if s.shrunk.IsZero() {
		s.shrunk = time.Now()
	}
	delete(s.byPrefix, prefix)
	s.lengths[len(prefix)]--
	if s.lengths[len(prefix)] == 0 {
		delete(s.lengths, len(prefix))
	}
}

// of yields the audiences that watch a key.
func (s *audiences) of(key string) iter.Seq[*audience] {
	return func(yield func(*audience) bool) {
		if !watchable(key) {
			if a := s.byPrefix[key]; a != nil && coord.IsLeaseKey(key) {
				yield(a)
			}
			return
		}
		for length := range s.lengths {
			if length > len(key) {
				continue
			}
			if a := s.byPrefix[key[:length]]; a != nil && !yield(a) {
				return
			}
		}
	}
}

// wake tells the watches of a key that there is something new.
func (s *audiences) wake(key string) {
	for a := range s.of(key) {
		a.wake()
	}
}

// wakeAll makes each watch look at the ring and the change logs again.
func (s *audiences) wakeAll() {
	for _, a := range s.byPrefix {
		a.wake()
	}
}

func watchable(key string) bool { return !coord.IsInternalKey(key) && keyname.Database(key) == 0 }

// wants reports whether the watch's client gets the changes of a key.
func (w *watch) wants(key string) bool {
	if w.req.Lease {
		return key == w.req.Prefix
	}
	return strings.HasPrefix(key, w.req.Prefix) && watchable(key)
}
