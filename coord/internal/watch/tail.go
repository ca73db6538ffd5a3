package watch

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// tail keeps the newest entries of one storage node's change log in memory. feed.mu guards a tail.
type tail struct {
	feed        *feed
	peer        *cluster.Peer
	stop        context.CancelFunc
	window      // window has the changes that the node has sent. Its begin is 0 before the first response.
	end         uint64
	epoch       uint64 // epoch is the node's ring epoch when its change log was last read to the end.
	respondedAt time.Time

	filter      coord.KeyFilter // filter belongs to the newest request.
	filterSince uint64          // filterSince is the position from which all requests have had that filter.
	// lags is set while many changes of unwatched keys may follow end. The filter then stays as it is,
	// because a wider one would fetch changes from before the new watch.
	lags bool
	// newcomers are the audiences for whose keys the node's log has yet to be read to its end.
	newcomers map[*audience]bool
	// interrupt cancels the newest request. It is nil if that request does not wait,
	// so that a flood of new watches cannot keep the tail from advancing.
	interrupt context.CancelFunc
}

// admit gives a new audience a window at the end of the tail. The caller holds feed.mu.
func (t *tail) admit(a *audience) {
	a.windows[t] = &window{begin: t.end}
	if !t.filter.Matches(a.prefix) || len(t.newcomers) > 0 {
		t.newcomers[a] = true
	}
}

// windowOf returns a window with all changes of an audience after a position, or nil. The caller holds feed.mu.
func (t *tail) windowOf(a *audience, after uint64) *window {
	if own := a.windows[t]; after >= own.begin {
		return own
	}
	if after >= max(t.begin, t.filterSince) && t.filter.Matches(a.prefix) {
		return &t.window
	}
	return nil
}

// nextRequest returns the arguments of the next request for changes, which cancel can end.
func (t *tail) nextRequest(cancel context.CancelFunc) (filter coord.KeyFilter, after uint64, wait time.Duration) {
	f := t.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if current := f.audiences.currentFilter(); !t.lags && !slices.Equal(current, t.filter) {
		t.filter = current
		t.filterSince = t.end
	}
	if len(t.newcomers) > 0 {
		t.interrupt = nil
		return t.filter, t.end, shortestWait
	}
	t.interrupt = cancel
	t.lags = true
	now := time.Now()
	return t.filter, t.end, now.Add(tailWait).Round(tailGrid).Sub(now)
}

// run fetches new changes from the node until ctx ends.
func (t *tail) run(ctx context.Context) {
	f := t.feed
	// Each watched keyspace has a tail, so a node that is down must not be asked by each of them all the time.
	retry := backoff.Backoff{First: protocol.PollMax, Limit: watchComplete}
	for ctx.Err() == nil {
		request, cancel := context.WithCancel(ctx)
		filter, end, wait := t.nextRequest(cancel)
		page, err := t.peer.Changes(request, f.keyspace, filter, end, wait)
		interrupted := err != nil && request.Err() != nil
		cancel()
		if interrupted {
			continue
		}

		again := err != nil
		// If the node has discarded unread entries of its change log, fetching continues at the log's end.
		if errors.Is(err, coord.ErrChangesForgotten) {
			page, err = t.peer.Changes(ctx, f.keyspace, nil, 0, 0)
			end = 0
		}
		if err == nil {
			for _, key := range t.store(ctx, &page, end == 0) {
				f.prefetch(key)
			}
		}
		if again {
			backoff.Sleep(ctx, retry.Next())
		} else {
			retry.Reset()
		}
	}
}

// store takes a response, and returns the keys for feed.prefetch.
func (t *tail) store(ctx context.Context, page *coord.ChangesPage, first bool) (due []string) {
	t.feed.mu.Lock()
	defer t.feed.mu.Unlock()
	if ctx.Err() != nil { // The check needs the lock, because feed.follow removes the windows of a stopped tail.
		return nil
	}
	t.respondedAt = time.Now()
	t.lags = page.More && len(page.Changes) == 0
	if first {
		t.reset(page)
	} else {
		due = t.add(page)
	}

	for a := range t.newcomers {
		switch {
		case !t.filter.Matches(a.prefix):
			// The page may lack the audience's keys, so its watches must ask the node for this part of the log.
			a.windows[t] = &window{begin: t.end}
		case !page.More:
			delete(t.newcomers, a)
			a.wake()
		}
	}
	return due
}

// reset makes the tail begin at the end of the node's change log. The caller holds feed.mu.
func (t *tail) reset(page *coord.ChangesPage) {
	t.window = window{begin: page.Next}
	t.filterSince = page.Next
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
	t.trim()
	return due
}

// trim forgets the oldest changes beyond the tail's limit. The caller holds feed.mu.
func (t *tail) trim() {
	f := t.feed
	limit := maxTail
	if f.active == 0 {
		limit = maxRestingTail
	}
	dropsMost := len(t.news) > 2*limit

	for len(t.news) > limit {
		oldest := &t.news[0]
		for a := range f.audiences.of(oldest.Key) {
			a.windows[t].dropThrough(oldest.At)
		}
		t.dropThrough(oldest.At)
	}

	if dropsMost {
		// The dropped changes stay in their arrays until an append needs more room, which may never happen.
		t.news = slices.Clone(t.news)
		for _, a := range f.audiences.byPrefix {
			a.windows[t].news = slices.Clone(a.windows[t].news)
		}
	}
}
