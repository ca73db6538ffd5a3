// Package kv runs the state machines of package protocol over real replicas and
// the idempotency store. It serves the reads, writes, updates and listings of
// clients, and reads keys in a mode for repair, rebalancing, backups and watches.
//
// The invariants:
//
//   - A caller gets exactly one result, by its deadline. A version that was
//     assigned or sent continues without the caller.
//   - A state machine sees one event at a time, and its effects are dispatched
//     without its lock.
//   - A phase counts responses of one epoch. An operation that meets a newer ring
//     waits until the cluster knows it, and restarts the phase.
//   - One coordinator has one proposal in flight for each key. Updates that
//     arrive meanwhile are proposed together in the next one.
//
// The only background work, Executor.Run, fetches newer rings. An Executor has no
// Stats, because it keeps no totals: it reports through coord.Events, and package
// cluster counts the operations in flight.
package kv
