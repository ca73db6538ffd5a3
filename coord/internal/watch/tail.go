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
	begin       uint64 // begin is the position in the node's change log that precedes t.news, or 0 before any response.
	end         uint64
	epoch       uint64 // epoch is the node's ring epoch when its change log was last read to the end.
	respondedAt time.Time
	news        []coord.KeyChange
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
		if ctx.Err() != nil {
			return
		}
		f.mu.Lock()
		if err == nil {
			t.respondedAt = time.Now()
		}
		switch {
		case err == nil && end == 0:
			t.begin, t.end, t.epoch, t.news = page.Next, page.Next, page.Epoch, nil
			f.wakeAll()
		case err == nil:
			t.add(&page)
		}
		f.mu.Unlock()
		if again {
			if !backoff.Sleep(ctx, protocol.PollMax) {
				return
			}
		}
	}
}

// add appends a page of a node's changes to t.news. The caller holds feed.mu.
func (t *tail) add(page *coord.ChangesPage) {
	if len(page.Changes) > 0 || page.Epoch != t.epoch {
		t.feed.wakeAll()
	}
	t.news = append(t.news, page.Changes...)
	t.end = page.Next
	if !page.More {
		t.epoch = page.Epoch
	}
	if extra := len(t.news) - maxTail; extra > 0 {
		t.begin = t.news[extra-1].At
		t.news = t.news[extra:] // Reslicing avoids a copy for each change. A later append frees the dropped changes.
	}
}
