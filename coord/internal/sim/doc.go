// Package sim is the deterministic simulator. It consists of tests only.
//
// It drives the state machines of package protocol in one goroutine, over a
// simulated network, replicas, clocks and stores. A seed chooses the cluster, the
// workload and the faults, and replays exactly. An oracle checks the invariants
// after every event, and Porcupine checks the clients' histories. "make planted"
// shows that the simulator finds the bugs of testdata/planted.patch.
//
// The simulator runs no maintenance. It injects only the effects that the
// protocol must tolerate: joint epochs, late deliveries and dropped tombstones.
// Migrations, hinted handoff and garbage collection run in ops/test/cluster.
package sim
