package protocol

import "time"

// An operation waits for a moment if it fails only because replicas cannot be
// reached. A restart of a node therefore costs time, and causes no errors. As
// long as other replicas can respond, nothing waits.

const (
	// RetryLimit is how long one operation waits in total.
	RetryLimit = time.Second
	// responseMargin is how long before its caller's deadline an operation stops
	// waiting, so that the caller still receives the reason.
	responseMargin = 10 * time.Millisecond
	// A waiting operation looks for its replicas after pollMin, and then after
	// pauses that double up to PollMax.
	pollMin = 5 * time.Millisecond
	PollMax = 50 * time.Millisecond
)

// retryWindow is how an operation waits for replicas.
type retryWindow struct {
	due    Instant // when the caller wants the response; 0: do not wait
	ends   Instant // when the operation fails instead; 0: it has not waited yet
	pollAt Instant // when it looks for the replicas again; 0: it does not wait
	pause  time.Duration
}

// lasts reports whether the operation waits. Otherwise it must fail.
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

// polls ends the pause if it is over, and reports whether it is.
func (p *retryWindow) polls(now Instant) bool {
	if now < p.pollAt {
		return false
	}
	p.pollAt = 0
	return true
}
