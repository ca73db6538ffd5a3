package protocol

import "time"

// An operation that would fail only because replicas cannot be reached waits for a moment. A restart of a node
// therefore costs time, and causes no errors. As long as enough other replicas can respond, nothing waits.

const (
	// RetryLimit is how long one operation waits for unreachable replicas in total.
	RetryLimit = time.Second
	// responseMargin is how long before the caller's deadline an operation stops waiting for unreachable replicas, so
	// that the caller still receives the reason for the failure.
	responseMargin = 10 * time.Millisecond
	// A waiting operation looks for unreachable replicas after pollMin, and then after pauses that double up to PollMax.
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

// lasts reports whether the operation may still wait for unreachable replicas, and if so schedules the next check.
func (p *retryWindow) lasts(now Instant) bool {
	if p.ends == 0 {
		p.ends = min(now.Add(RetryLimit), p.due.Add(-responseMargin))
		p.pause = pollMin
	}
	if now >= p.ends {
		return false
	}
	if p.pollAt == 0 {
		p.pollAt = min(now.Add(p.pause), p.ends)
		p.pause = min(2*p.pause, PollMax)
	}
	return true
}

func (p *retryWindow) waits() bool { return p.pollAt != 0 }

// polls reports whether it is time to look for the unreachable replicas again, and if so clears pollAt.
func (p *retryWindow) polls(now Instant) bool {
	if now < p.pollAt {
		return false
	}
	p.pollAt = 0
	return true
}
