package certs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Reloader is something that was read from files and can be reloaded.
type Reloader interface {
	Paths() []string
	Reload() error
}

// Watcher reloads files after a change. Call Add for everything to watch, then Run.
type Watcher struct {
	// Interval is the time between checks of the files; default 2 s.
	Interval time.Duration
	// Loaded is called after each successful reload. Failed is called after a failed reload, unless the previous
	// reload failed for the same reason. A failed reload is retried at each check, because files that belong
	// together do not change at the same moment.
	Loaded func(what string)
	Failed func(what string, err error)

	mu      sync.Mutex // mu guards watched, and serializes checks.
	watched []*watched

	failures atomic.Pointer[[]error]
}

type watched struct {
	what   string
	source Reloader
	seen   [sha256.Size]byte // seen is the checksum of the files at the last successful reload.
	reason string            // reason is the error text of the last failed reload.
}

const defaultInterval = 2 * time.Second

// Add watches the files of source.
func (w *Watcher) Add(what string, source Reloader) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watched = append(w.watched, &watched{what: what, source: source, seen: look(source.Paths())})
}

// Run checks the files until ctx ends. A signal on the channel reloads all files immediately, changed or not.
func (w *Watcher) Run(ctx context.Context, now <-chan os.Signal) {
	ticker := time.NewTicker(cmp.Or(w.Interval, defaultInterval))
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			w.reload(false)
		case <-now:
			w.reload(true)
		}
	}
}

// Failures returns why files that have changed are not in use. A start would fail for the same reasons.
func (w *Watcher) Failures() []error {
	if all := w.failures.Load(); all != nil {
		return *all
	}
	return nil
}

func (w *Watcher) reload(all bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var failures []error
	defer w.failures.Store(&failures)
	for _, f := range w.watched {
		// The files' checksum is taken before the reload, so that the next check detects a change during the reload.
		now := look(f.source.Paths())
		if now == f.seen && f.reason == "" && !all {
			continue
		}
		err := f.source.Reload()
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", f.what, err))
		}
		switch {
		case err == nil:
			f.seen = now
			f.reason = ""
			if w.Loaded != nil {
				w.Loaded(f.what)
			}
		case err.Error() != f.reason || all:
			f.reason = err.Error()
			if w.Failed != nil {
				w.Failed(f.what, err)
			}
		}
	}
}

// look returns a checksum of the files' contents and read errors. Sizes and modification times would be
// cheaper, but miss a replacement of the same size within the precision of the file system's clock.
func look(paths []string) [sha256.Size]byte {
	sum := sha256.New()
	for _, path := range paths {
		text, err := readFile(path)
		fmt.Fprintf(sum, "%d %v\n", len(text), err)
		sum.Write(text)
	}
	return [sha256.Size]byte(sum.Sum(nil))
}
