// Package engine assembles a coordinator. A coordinator makes reads and writes at quorum linearizable, and lets a
// request with an idempotency key take effect at most once.
//
// The package only connects the parts in coord/internal, exposes the parts as fields of Coordinator, holds the
// maintenance lease, and reports the status. Start with package protocol to learn how a key is replicated.
package engine
