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

// tail has the newest changes of one log.
type tail struct {
	feed        *feed
	peer        *cluster.Peer
	stop        context.CancelFunc
	begin       uint64 // changes after it are here; 0: the end is not known yet
	end         uint64
	epoch       uint64 // of the last response
	respondedAt time.Time
	news        []coord.KeyChange
}

// run waits for changes until ctx ends.
func (t *tail) run(ctx context.Context) {
	f := t.feed
	for {
		f.mu.Lock()
		end := t.end
		f.mu.Unlock()
		page, err := t.peer.Changes(ctx, f.keyspace, end, tailWait)
		again := err != nil
		if errors.Is(err, coord.ErrChangesForgotten) { // the watches find out when they read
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

// add appends a page. mu is held.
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
		t.news = slices.Clone(t.news[extra:])
	}
}
