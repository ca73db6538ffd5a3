// Package parity tests what must be the same for gRPC, Redis and HTTP, on a real cluster in
// virtual time. Each rule runs against every request of every protocol. The requests come from the
// protocol's own description, so a new one is tested, or fails for lack of an example.
package parity
