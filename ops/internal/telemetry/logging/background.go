package logging

import (
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// backgroundPause is the time for which Background does not repeat a line.
const backgroundPause = time.Minute

// Background returns a function that logs a failure of background work. An error is logged once a minute while the
// same kind of work keeps failing with that error, because an outage of a store fails some work every second.
// The function is safe for concurrent use.
func Background(log hclog.Logger) func(what string, err error) {
	var mu sync.Mutex
	var since time.Time
	logged := map[[2]string]bool{} // logged has the lines of the current pause, so its size is bounded.
	return func(what string, err error) {
		line := [2]string{what, err.Error()}
		mu.Lock()
		if time.Since(since) >= backgroundPause {
			since = time.Now()
			clear(logged)
		}
		repeated := logged[line]
		logged[line] = true
		mu.Unlock()
		if !repeated {
			log.Warn("background work failed", "what", what, "error", err)
		}
	}
}
