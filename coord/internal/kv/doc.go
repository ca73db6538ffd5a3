// Package kv runs the state machines of package protocol over real replicas and the idempotency store. The package
// serves the reads, writes, updates and listings of clients and the multi-key rounds of transactions, and reads keys
// for repair, rebalancing, backups and watches.
//
// The invariants:
//
//   - A caller gets exactly one result, by the caller's deadline. A write whose version was sent to a replica or to
//     the idempotency record continues without the caller.
//   - A state machine sees one event at a time, and the effects are dispatched without the operation's lock.
//   - A costly function of a client never runs on the goroutine that finishes a call, which all tenants share.
//   - A phase counts responses of one epoch. An operation that meets a newer ring waits until this coordinator knows
//     that ring, and restarts the phase.
//   - A write that shares its calls keeps its own result, timeout and charge, and waits at most gatherWait for others.
//   - One coordinator has one proposal in flight for each key. Updates that arrive meanwhile share the next proposal.
//
// Executor.Run fetches newer rings in the background. An operation that meets an overdue multi-key promise starts its
// recovery there too. An Executor counts only recoveries: coord.Events reports what else happens, and package cluster
// counts the operations in flight.
//
// The command "make test PART=kv" tests this package.
package kv
