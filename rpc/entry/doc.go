// Package entry leads every client request to the engine. A protocol only translates. Everything that must be the
// same for all protocols happens here: authentication and access, validation, limits, timeouts, metrics, logs,
// traces, the audit log, the text of errors, and a graceful stop.
//
// A protocol passes a single request to Gate.Serve, whose handler calls a blocking method such as Gate.Write, or a
// method of package admin. A protocol starts each request of a batch or stream as an Operation, with a method such
// as Gate.StartWrite. A blocking method starts an Operation too, and waits. So Gate.admit admits every request
// for one key, and Gate.admitAll every request for several keys.
//
// Packages listing, lease and scriptstore serve the other requests. Gate.addParts gives each what it needs.
package entry
