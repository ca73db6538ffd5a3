package redis

import "sync/atomic"

// Stats describe the use of a Store.
type Stats struct {
	// Counts since Open.
	Steps      uint64 // calls that ran a script
	RoundTrips uint64 // pipelines that were sent
	Retries    uint64 // steps that were sent again
	Overflows  uint64 // steps that failed because too many were waiting

	// Current values.
	Queued          int // steps that wait to be sent
	Connections     uint32
	IdleConnections uint32
}

type counters struct {
	steps, roundTrips, retries, overflows atomic.Uint64
}

// Stats returns the current statistics.
func (s *Store) Stats() Stats {
	pool := s.client.PoolStats()
	stats := Stats{
		Steps:           s.count.steps.Load(),
		RoundTrips:      s.count.roundTrips.Load(),
		Retries:         s.count.retries.Load(),
		Overflows:       s.count.overflows.Load(),
		Connections:     pool.TotalConns,
		IdleConnections: pool.IdleConns,
	}
	for _, queue := range s.queues {
		stats.Queued += len(queue)
	}
	return stats
}
