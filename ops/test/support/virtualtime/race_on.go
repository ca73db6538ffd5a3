//go:build race

package virtualtime

import (
	"runtime"
	"sync"
)

// RaceDetector is set if the race detector is on.
const RaceDetector = true

// limit is global because GOMAXPROCS is.
var limit struct {
	sync.Mutex
	holders int
	former  int // GOMAXPROCS before the first holder
}

// limitProcessors sets GOMAXPROCS to 1, until all callers have called restore.
func limitProcessors() (restore func()) {
	limit.Lock()
	defer limit.Unlock()
	limit.holders++
	if limit.holders == 1 {
		limit.former = runtime.GOMAXPROCS(1)
	}
	return func() {
		limit.Lock()
		defer limit.Unlock()
		limit.holders--
		if limit.holders == 0 {
			runtime.GOMAXPROCS(limit.former)
		}
	}
}
