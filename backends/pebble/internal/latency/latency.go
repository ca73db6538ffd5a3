// Package latency times the commits of a storage node. It predicts the next one, for the timeouts of Paxos, and decides
// whether they take too long for the node to count as a spare replica.
//
// Other replicas hide a slow disk from clients, until one of them restarts. So the node times its own commits, which
// also separates the disk from the network. The decision rests on samples at fixed intervals, and not on a count of
// commits, so that it is the same on an idle and on a busy node. It has hysteresis, so that it does not flap.
package latency

import (
	"slices"
	"sync/atomic"
	"time"
)

const (
	// A sample is slow from slowCommit on. A write may wait for two commits, and a transaction for several writes,
	// which then add up to a large part of the write timeout.
	slowCommit = 200 * time.Millisecond
	// stillSlowCommit replaces slowCommit while the disk counts as slow.
	stillSlowCommit = 160 * time.Millisecond

	// A disk becomes slow when slowSamples of the last windowSamples are slow, and stays so until at most fewSamples
	// are. On an idle node, one commit decides several samples, and a single hiccup must not be enough.
	windowSamples = 20
	slowSamples   = 12
	fewSamples    = 3

	// recentCommits is the number of commits from which the next one is predicted.
	recentCommits = 8
)

// Monitor times the commits of a node. Begin and End belong to one goroutine, and Sample to one other. The remaining
// methods are safe for concurrent use.
type Monitor struct {
	created time.Time
	began   atomic.Int64 // began is the start of the current commit in nanoseconds since created, or 0 without one.
	last    atomic.Int64 // last is the duration of the last finished commit.
	typical atomic.Int64 // typical is the result of Slow.

	recent   [recentCommits]time.Duration // recent has the durations of the latest commits, oldest first.
	expected atomic.Int64                 // expected is the result of Expected.

	window []time.Duration // window has the latest samples, oldest first. A sample that is not slow is 0.
}

// NewMonitor returns a Monitor whose disk is not slow.
func NewMonitor() *Monitor { return &Monitor{created: time.Now()} }

// Begin records the start of a commit.
func (m *Monitor) Begin() { m.began.Store(max(int64(time.Since(m.created)), 1)) }

// End records the end of the commit.
func (m *Monitor) End() {
	took := m.current()
	m.last.Store(int64(took))
	m.began.Store(0)

	copy(m.recent[:], m.recent[1:])
	m.recent[recentCommits-1] = took
	sorted := m.recent
	slices.Sort(sorted[:])
	m.expected.Store(int64(sorted[recentCommits-2]))
}

// Expected returns how long the next commit may take: as long as the second longest of the recent ones. So a single
// hiccup changes nothing, and a disk that has become slow shows after two commits.
func (m *Monitor) Expected() time.Duration { return time.Duration(m.expected.Load()) }

// current returns how long the commit in progress has taken, or 0.
func (m *Monitor) current() time.Duration {
	began := time.Duration(m.began.Load())
	if began == 0 {
		return 0
	}
	return time.Since(m.created) - began
}

// Sample looks at the latest commit, and updates the decision. It must be called once a second.
func (m *Monitor) Sample() {
	threshold := slowCommit
	needed := slowSamples
	if m.Slow() > 0 {
		threshold = stillSlowCommit
		needed = fewSamples + 1
	}

	sample := max(m.current(), m.Last())
	if sample < threshold {
		sample = 0
	}
	m.window = append(m.window, sample)
	m.window = m.window[max(len(m.window)-windowSamples, 0):]

	slow := slices.DeleteFunc(slices.Clone(m.window), func(took time.Duration) bool { return took == 0 })
	if len(slow) < needed {
		m.typical.Store(0)
		return
	}
	slices.Sort(slow)
	m.typical.Store(int64(slow[len(slow)/2]))
}

// Slow returns the median duration of the recent slow commits while the disk counts as slow, and otherwise 0.
func (m *Monitor) Slow() time.Duration { return time.Duration(m.typical.Load()) }

// Last returns the duration of the last finished commit.
func (m *Monitor) Last() time.Duration { return time.Duration(m.last.Load()) }
