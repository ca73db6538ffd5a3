package protocol

import "time"

// An operation that would fail only because replicas cannot be reached waits for a moment. A restart of a node
// therefore costs time, and causes no errors. As long as enough other replicas can respond, nothing waits.

const (
	// RetryLimit is how long one operation waits for unreachable replicas in total.
	RetryLimit = time.Second
	// ResponseMargin is how long before the caller's deadline an operation stops waiting for unreachable replicas, so
	// that the caller still receives the reason for the failure.
	ResponseMargin = 10 * time.Millisecond
	// An operation looks for unreachable replicas after pollMin, and then after pauses that double up to PollMax.
	pollMin = 5 * time.Millisecond
	PollMax = 50 * time.Millisecond
)

// retryWindow times an operation's wait for unreachable replicas.
type retryWindow struct {
	due    Instant // due is when the caller wants the response. With 0, unreachable replicas are never waited for.
	ends   Instant // ends is when the wait for unreachable replicas ends in failure, or 0 before the first wait.
	pollAt Instant // pollAt is when the operation next checks whether unreachable replicas are back, or 0.
	pause  time.Duration
}

// schedulePoll schedules the next check for unreachable replicas, and reports false if the time for waiting is over.
func (w *retryWindow) schedulePoll(now Instant) (waiting bool) {
	if w.ends == 0 { // All waits of an operation share the window that the first one opens.
		w.ends = min(now.Add(RetryLimit), w.due.Add(-ResponseMargin))
		w.pause = pollMin
	}
	if now >= w.ends {
		return false
	}

	if !w.waits() {
		w.pollAt = min(now.Add(w.pause), w.ends)
		w.pause = min(2*w.pause, PollMax)
	}
	return true
}

// waits reports whether the operation pauses until pollAt.
func (w *retryWindow) waits() bool { return w.pollAt != 0 }

// endPause lets the operation continue. A later pause still ends with the same window.
func (w *retryWindow) endPause() { w.pollAt = 0 }
