// Package sim is the deterministic simulator. It consists of tests only.
//
// It drives the state machines of package protocol in one goroutine, over a
// simulated network, replicas, clocks and stores. A seed chooses the cluster, the
// workload and the faults, and replays exactly. An oracle checks the invariants
// after every event, and Porcupine checks the clients' histories. "make planted"
// shows that the simulator finds the bugs of testdata/planted.patch.
//
// In three of seven seeds, clients also commit transactions in multi-key rounds.
// Their proposals often reach only a few replicas before the coordinator dies. The
// oracle follows each round on the replicas, and so knows whether its transaction
// has taken effect. Of a transaction with locks, the simulator has only the locks.
//
// In a third of the seeds above 200, most writes with an idempotency key have a
// stamp, and name their versions (stamps_test.go). Scripts lead their retries to
// the rare cases: a late version, replicas that have forgotten it, and an upgrade
// (stamps_schedules_test.go).
//
// In TestGatherings, plain writes also share their calls (gathering_test.go).
//
// The simulator runs no maintenance. It injects only the effects that the
// protocol must tolerate: draining and joint epochs, late deliveries, dropped
// tombstones and sweeps of overdue promises. Migrations, hinted handoff and garbage
// collection run in ops/test/cluster.
package sim
