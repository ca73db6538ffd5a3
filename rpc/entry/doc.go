// Package entry is the way of every client request to the engine, whatever protocol the
// request came by. A protocol only translates. Everything that must be the same for all
// protocols happens here: authentication and access, validation, limits, timeouts,
// metrics, logs, traces, the audit log, the text of errors, and a graceful stop.
//
// A protocol passes each request to Gate.Serve. Its handler calls the methods of Gate,
// such as Write or CreateTenant, which check their arguments and call the engine.
//
// Many requests for single keys may come together, in a batch or on one connection. The
// protocol starts each as an Operation, with Gate.StartWrite or Gate.StartRead. An
// Operation is checked, limited and reported like a request that came alone.
package entry
