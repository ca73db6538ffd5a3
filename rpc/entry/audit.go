package entry

import (
	"golang.org/x/time/rate"
)

// Admin is an administrator's request that has ended or was rejected.
type Admin struct {
	*Call
	Subject string // Subject is the token's subject, or empty if requests need no token.
	KeyID   string // KeyID names the key that signed the token.
	Peer    string // Peer is the client's address.
}

// Outcome returns "ok", or the reason why the request failed.
func (a *Admin) Outcome() string {
	switch {
	case a.Reason != "":
		return a.Reason
	case a.Code != OK:
		return a.Code.String()
	}
	return "ok"
}

// The audit log records a limited number per second of forbidden requests, imports, and Redis FLUSHDB or FLUSHALL
// commands that deleted nothing. Otherwise any token, or a single restore, could fill the disk.
const (
	forbiddenPerSecond = 10
	importsPerSecond   = 1
)

// audit passes the actions of administrators to Options.Audit.
type audit struct {
	report    func(*Admin)
	forbidden *rate.Limiter
	imports   *rate.Limiter
}

// record reports a deletion of all keys (FlushKeys), or an administrative request that tried to change something or
// was forbidden. A request without a valid token appears only in the request log.
func (a *audit) record(c *Call) {
	if a.report == nil || c.Code == Unauthenticated {
		return
	}
	switch {
	case c.Code == PermissionDenied, c.NoEffect:
		if !a.forbidden.Allow() {
			return
		}
	case c.Method.readOnly, c.Plan, c.Method == importVersions && !a.imports.Allow():
		return
	}
	admin := Admin{Call: c, Peer: c.Source.Peer()}
	if c.Caller != nil {
		admin.Subject, admin.KeyID = c.Caller.principal.Subject, c.Caller.principal.KeyID
	}
	a.report(&admin)
}
