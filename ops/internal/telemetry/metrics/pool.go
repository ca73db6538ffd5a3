package metrics

import "github.com/pairdb/coordinator/coord"

// Pool adds the connection pool of the store "metadata" or "idempotency". Each scrape calls read, from any goroutine.
func (p *Page) Pool(store string, read func() coord.PoolStats) {
	name := "coordinator_" + store + "_pool_"
	p.Gauge(name+"acquired", "Connections in use.", func() float64 { return float64(read().Acquired) })
	p.Gauge(name+"idle", "Idle connections.", func() float64 { return float64(read().Idle) })
	p.Gauge(name+"max", "Maximum number of connections.", func() float64 { return float64(read().Max) })
	p.Counter(name+"waits_total", "Calls that had to wait for a connection.", func() uint64 {
		return uint64(read().Waits)
	})
	p.Gauge(name+"waited_seconds", "Total time that calls waited for a connection.", func() float64 {
		return read().Waited.Seconds()
	})
	p.Counter(name+"cancelled_total", "Calls that were cancelled while they waited for a connection.", func() uint64 {
		return uint64(read().Cancelled)
	})
}
