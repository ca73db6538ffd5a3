package entry

import (
	"golang.org/x/time/rate"
)

// Admin is an administrator's request that has ended or was rejected.
type Admin struct {
	*Call
	Subject string // of the token; empty if requests need none
	KeyID   string // of the key that signed the token
	Peer    string // the address of the client
}

// Outcome returns ok, or the reason of the error.
func (a *Admin) Outcome() string {
	switch {
	case a.Reason != "":
		return a.Reason
	case a.Code != OK:
		return a.Code.String()
	}
	return "ok"
}

// Anybody with a token could fill a disk with forbidden requests or flushes of nothing, and a restore
// consists of many imports. The audit log therefore records only some of them.
const (
	forbiddenPerSecond = 10
	importsPerSecond   = 1
)

// audit reports what administrators do.
type audit struct {
	report    func(*Admin) // may be nil
	forbidden *rate.Limiter
	imports   *rate.Limiter
}

func (a *audit) open(report func(*Admin)) {
	a.report = report
	a.forbidden = rate.NewLimiter(forbiddenPerSecond, forbiddenPerSecond)
	a.imports = rate.NewLimiter(importsPerSecond, importsPerSecond)
}

// record reports a flush or a request that only administrators may make, if it was to
// change something or was forbidden. Requests without a valid token are only in
// the request log.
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
