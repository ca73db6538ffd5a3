// Package client writes and reads keys through PairDB coordinators. The first example
// works with a coordinator that was started by "coordinator -dev".
//
// Create one Client and share it: its methods are safe for concurrent use. The
// client collects the operations of many goroutines and sends them together on a
// few connections. Callers need not build batches, and each operation costs a
// fraction of an RPC. A value above 256 KiB is sent as a unary RPC, so that
// it does not delay small ones.
//
// If a context contains an OpenTelemetry span, the coordinator's spans are part of it.
//
// # Errors
//
// Every error of an operation is an *Error. errors.Is finds its kind (ErrKeyNotFound,
// ErrOverloaded, ...). For a write or delete, Outcome says whether it may have
// taken effect.
//
// # Retries
//
// After a temporary failure the client retries an operation within its deadline
// if that is safe:
//
//   - a read
//   - a write that had no effect
//   - a write with an unknown outcome, if it has an idempotency key: it then takes
//     effect at most once. Options.IdempotentWrites gives every write such a key.
//   - a write that requires a version. If it has no idempotency key and the retry
//     finds another version, the outcome stays unknown.
//
// So a restart of a coordinator, or of its dependencies, appears as latency and not as
// errors. With the addresses of several coordinators the others take over at once.
//
// Retries use exponential backoff with jitter, and never come sooner than the coordinator
// requests. A retry budget limits the retries after overload to a fraction of the successful
// operations, so that retries do not keep a coordinator overloaded.
//
// # Proxies
//
// The client works behind reverse proxies with their default limits. It replaces a stream after
// 1 MB or 20 s, and sends a write only after the coordinator has accepted its stream or RPC. So a
// write that a proxy could not deliver is not in doubt, and is retried. A value above the proxy's
// limit for a request fails with ErrInvalidRequest, and has no effect.
//
// # Silent coordinators
//
// If an operation finds no quorum or has no response after 300 ms, a client with several
// addresses sends a read of its key to each coordinator. It avoids those that do not serve
// this probe while another one does, and probes them every second until they do. Operations
// that wait for them are retried elsewhere after about 0.6 s, if that is safe. Other writes
// fail after about 1.3 s with ErrUnavailable, and are in doubt. If all coordinators are
// slow, operations wait until their deadline.
package client
