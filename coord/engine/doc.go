// Package engine is a coordinator: it makes reads and writes at quorum
// linearizable, and lets a request with an idempotency key take effect at most once.
//
// It only wires the packages of coord/internal together, holds the maintenance
// lease, and reports their status. Its methods are documented in full where they
// are implemented. Start with package protocol to learn how a key is replicated.
package engine
