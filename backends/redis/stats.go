package redis

import "sync/atomic"

// Stats describe the use of a Store. The first three fields count from Open.
type Stats struct {
	Steps      uint64 // Steps counts the calls that ran a script.
	RoundTrips uint64 // RoundTrips counts the pipelines that were sent.
	Retries    uint64 // Retries counts the script calls that were sent again.

	Queued int // Queued counts the script calls that wait to be sent.
}

type counters struct {
	steps, roundTrips, retries atomic.Uint64
}

// Stats returns the current statistics.
func (s *Store) Stats() Stats {
	stats := Stats{
		Steps:      s.count.steps.Load(),
		RoundTrips: s.count.roundTrips.Load(),
		Retries:    s.count.retries.Load(),
	}
	for _, queue := range s.queues {
		stats.Queued += len(queue)
	}
	return stats
}
