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
package client
