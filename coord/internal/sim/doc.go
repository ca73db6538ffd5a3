// Package sim is the deterministic simulator. It consists of tests only.
//
// It drives the state machines of package protocol in one goroutine, over a
// simulated network, disks, clocks and stores. A seed chooses the cluster, the
// workload and the faults, and replays exactly. An oracle checks the invariants
// after every event, and Porcupine checks the clients' histories. With the build
// tag mutant, it must find the bugs of package mutant.
//
// Its drivers of migrations, hints and garbage collection are models that call the product's
// decisions. The real drivers run in ops/test/cluster.
package sim
