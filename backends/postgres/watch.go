package postgres

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// maxPending bounds the changes that wait for a watcher. If there are more, the
// watcher gets a Lost instead.
const maxPending = 256

// watcher is a call of Watch in progress.
type watcher struct {
	changes chan coord.MetadataEvent
	lost    chan struct{} // of capacity 1
}

// report passes a change to the watcher without waiting.
func (w *watcher) report(c coord.MetadataEvent) {
	if !c.Lost {
		select {
		case w.changes <- c:
			return
		default:
		}
	}
	select {
	case w.lost <- struct{}{}:
	default: // a Lost is pending already
	}
}

// Watch implements coord.Watcher. The first change is a Lost, which stands for all
// changes before the call.
func (s *Store) Watch(ctx context.Context, changed func(coord.MetadataEvent)) {
	w := &watcher{changes: make(chan coord.MetadataEvent, maxPending), lost: make(chan struct{}, 1)}
	s.session.mu.Lock()
	s.session.watchers[w] = struct{}{}
	s.session.mu.Unlock()
	defer func() {
		s.session.mu.Lock()
		delete(s.session.watchers, w)
		s.session.mu.Unlock()
	}()
	w.report(coord.MetadataEvent{Lost: true})
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-w.lost:
			w.drain()
			changed(coord.MetadataEvent{Lost: true})
		case c := <-w.changes:
			changed(c)
		}
	}
}

// drain drops the pending changes, which a Lost includes.
func (w *watcher) drain() {
	for {
		select {
		case <-w.changes:
		default:
			return
		}
	}
}
