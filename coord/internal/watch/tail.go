package watch

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// tail keeps the newest entries of one storage node's change log in memory.
type tail struct {
	feed        *feed
	peer        *cluster.Peer
	stop        context.CancelFunc
	window      // window has the changes of all keys. Its begin is 0 before the first response.
	end         uint64
	epoch       uint64 // epoch is the node's ring epoch when its change log was last read to the end.
	respondedAt time.Time
}

// run fetches new changes from the node until ctx ends.
func (t *tail) run(ctx context.Context) {
	f := t.feed
	for {
		f.mu.Lock()
		end := t.end
		f.mu.Unlock()
		page, err := t.peer.Changes(ctx, f.keyspace, end, tailWait)
		again := err != nil
		// If the node has discarded unread entries of its change log, fetching continues at the log's end.
		if errors.Is(err, coord.ErrChangesForgotten) {
			page, err = t.peer.Changes(ctx, f.keyspace, 0, 0)
			end = 0
		}
		if !t.take(ctx, &page, err == nil, end == 0) {
			return
		}
		if again && !backoff.Sleep(ctx, protocol.PollMax) {
			return
		}
	}
}

// take handles the outcome of a request for changes, and returns false once the tail has been stopped.
func (t *tail) take(ctx context.Context, page *coord.ChangesPage, responded, first bool) bool {
	due, running := t.store(ctx, page, responded, first)
	for _, key := range due {
		t.feed.prefetch(key)
	}
	return running
}

// store is the part of take that needs the lock. It returns the keys for feed.prefetch.
func (t *tail) store(ctx context.Context, page *coord.ChangesPage, responded, first bool) (due []string, running bool) {
	f := t.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if ctx.Err() != nil { // The check needs the lock, because feed.follow removes the windows of a stopped tail.
		return nil, false
	}
	// A watch must follow a change of the ring even if none of its keys changes.
	if v := f.hub.cluster.View(); v != f.seen {
		f.seen = v
		f.audiences.wakeAll()
	}
	if responded {
		t.respondedAt = time.Now()
		if first {
			t.reset(page)
		} else {
			due = t.add(page)
		}
	}
	return due, true
}

// reset makes the tail begin at the end of the node's change log. The caller holds feed.mu.
func (t *tail) reset(page *coord.ChangesPage) {
	t.window = window{begin: page.Next}
	t.end = page.Next
	t.epoch = page.Epoch
	for _, a := range t.feed.audiences.byPrefix {
		a.windows[t] = &window{begin: page.Next}
	}
	t.feed.audiences.wakeAll()
}

// add appends a page of a node's changes, and returns the keys for feed.prefetch. The caller holds feed.mu.
func (t *tail) add(page *coord.ChangesPage) (due []string) {
	f := t.feed
	if !page.More && page.Epoch != t.epoch {
		t.epoch = page.Epoch
		f.audiences.wakeAll()
	}
	t.news = append(t.news, page.Changes...)
	t.end = page.Next
	for i := range page.Changes {
		c := &page.Changes[i]
		for a := range f.audiences.of(c.Key) {
			w := a.windows[t]
			w.news = append(w.news, *c)
		}
		if f.report(c) {
			due = append(due, c.Key)
		}
	}
	for len(t.news) > maxTail {
		oldest := &t.news[0]
		for a := range f.audiences.of(oldest.Key) {
			a.windows[t].dropThrough(oldest.At)
		}
		t.dropThrough(oldest.At)
	}
	return due
}
