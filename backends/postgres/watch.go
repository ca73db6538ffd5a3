package postgres

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// maxPending bounds the events that wait for a watcher. On overflow, the watcher gets MetadataEvent.Lost instead.
const maxPending = 256

// watcher is a call of Watch in progress.
type watcher struct {
	changes chan coord.MetadataEvent
	lost    chan struct{} // lost signals that the watcher may have missed changes, and buffers one signal.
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
	default: // The watcher already has a pending notice that changes were missed.
	}
}

// Watch implements coord.Watcher. The first event is MetadataEvent.Lost, which covers all changes before the call.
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

// drain drops the pending events, which are redundant once the watcher is told that changes were missed.
func (w *watcher) drain() {
	for {
		select {
		case <-w.changes:
		default:
			return
		}
	}
}
