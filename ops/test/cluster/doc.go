// Package cluster tests a whole cluster in virtual time.
//
// [Run] starts real coordinators, Pebble storage nodes on in-memory file
// systems, SQLite and Badger inside a [testing/synctest] bubble. Only the
// network is simulated. A scenario starts workloads, injects faults, and lets
// time pass with [time.Sleep]:
//
//	cluster.Run(t, cluster.Config{}, func(c *cluster.Cluster) {
//		c.Start(cluster.Registers(4, 8), cluster.Watch())
//		c.Node("n2").SetReach(cluster.Silent)
//		time.Sleep(5 * time.Second)
//		c.Verify()
//	})
//
// Faults are methods of [Node], [Coordinator] and [Route]. A [Workload] is a
// set of clients with a check of what they observed. [Cluster.Verify] ends all
// faults, waits until the replicas converge, and runs these checks.
//
// The tests of package engine check single requests instead of workloads. They
// use [New], with a fixed latency and [Node.Intercept].
//
// A seed selects the faults, but not the order of goroutines, so a run cannot
// be replayed exactly. Assertions must hold for every schedule, and a failed
// run prints its log and the history that violates a check.
//
// Virtual time advances only while every goroutine is durably blocked, which
// excludes waiting for a mutex. Code that holds a contended mutex across a
// call on a store or node therefore hangs the test.
package cluster
