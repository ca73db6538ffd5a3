package watch

import (
	"errors"
	"fmt"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestStreamsFollowALimitedNumberOfLogs(t *testing.T) {
	h := New(nil, nil, nil, 0)
	first := &watch{needsPermit: true}
	second := &watch{needsPermit: true}
	for _, step := range []struct {
		watch *watch
		logs  int
		want  error
	}{
		{first, maxStreamedLogs - 2, nil},
		{second, 3, coord.ErrOverloaded},
		{&watch{}, 3, nil},
		{first, maxStreamedLogs - 3, nil},
		{second, 3, nil},
	} {
		if err := h.countLogs(step.watch, step.logs); !errors.Is(err, step.want) {
			t.Errorf("%d logs beside %d: %v, want %v", step.logs, h.streamedLogs, err, step.want)
		}
	}
}

func TestRestingFeedKeepsFewValuesAndChanges(t *testing.T) {
	f := newFeed(New(nil, nil, nil, 0), "shop", "shop")
	log := &tail{feed: f}
	f.tails[1] = log
	watches := [2]*watch{{needsPermit: true}, {needsPermit: true}}
	for _, w := range watches {
		f.audiences.add(w, f.tails)
		f.active++
	}
	log.reset(&coord.ChangesPage{Next: 1})
	receive := func() {
		page := coord.ChangesPage{Next: log.end}
		for i := range maxTail {
			page.Next++
			page.Changes = append(page.Changes, coord.KeyChange{Key: fmt.Sprint(i), At: page.Next})
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		log.add(&page)
	}
	for _, w := range watches {
		w.behind.Store(true) // The feed reads no key by itself.
	}
	receive()
	read := f.readOf("k")
	read.begin(coord.Ballot{}, true)
	read.Version.Value = make([]byte, 2*maxRestingReadBytes)
	read.Found(coord.ReadResult{}, nil)

	f.setResting(watches[0], true)
	if f.bytes == 0 || len(log.news) != maxTail {
		t.Errorf("beside a busy watch, the feed has %d bytes and %d changes", f.bytes, len(log.news))
	}
	f.setResting(watches[1], true)
	receive()
	room := cap(log.news) + cap(watches[0].audience.windows[log].news)
	if f.bytes != 0 || len(f.reads) != 0 || room > 3*maxRestingTail {
		t.Errorf("at rest, the feed has %d bytes, %d reads, and room for %d changes", f.bytes, len(f.reads), room)
	}
}
