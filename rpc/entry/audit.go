package entry

import (
	"net"
	"strings"
	"sync"
	"time"
)

// Admin is an entry of the audit log: a request that needs a role, or that deletes all keys.
type Admin struct {
	*Call
	Subject string // Subject is the token's subject, or empty if requests need no token.
	KeyID   string // KeyID names the key that signed the token.
	Issuer  string // Issuer is the token's issuer if that was checked, and otherwise empty.
	Peer    string // Peer is the client's address.
	// Dropped is 0 in the entry of a single request. Otherwise the entry stands for that many repeats of an earlier
	// entry, and describes the last of them.
	Dropped int

	running bool // running is set if the request is about to show data, and has no result yet.
}

// Outcome returns "ok", or the reason why the request failed. The outcome is "planned" after a dry run, and
// "permitted" in an entry that precedes the data which a request shows.
func (a *Admin) Outcome() string {
	switch {
	case a.running:
		return "permitted"
	case a.Reason != "":
		return a.Reason
	case a.Code != OK:
		return a.Code.String()
	case a.Plan:
		return "planned"
	}
	return "ok"
}

// AuditAccess records that the request is about to show data of a tenant to the holder of a role. The entry precedes
// the data, because the process may be killed before the request ends. AuditAccess must not be called concurrently,
// and does nothing for a Call that no Gate serves.
func (c *Call) AuditAccess(tenant string) {
	if c.audit == nil || c.audit.report == nil {
		return
	}
	c.accessAudited = true
	e := newAuditEntry(c, tenant)
	e.running = true
	c.audit.writeUnlessRepeated(e)
}

// CloseAudit reports the repeats that the audit log has not counted yet. Later requests each get their own entry.
func (g *Gate) CloseAudit() {
	a := &g.audit
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	if a.timer != nil {
		a.timer.Stop()
	}
	a.reportDropped()
	clear(a.recent)
}

const (
	// repeatInterval is the time between two entries that count the repeats of one request.
	repeatInterval = time.Second
	// maxRecentEntries limits the entries whose repeats are recognized. The repeats of further entries are written.
	maxRecentEntries = 4096
)

// audit passes entries to Options.Audit, and replaces repeats by their number. An audit is safe for concurrent use.
type audit struct {
	report      func(*Admin)
	needsTokens bool

	mu     sync.Mutex          // mu is also held during a report of repeats, so that CloseAudit waits for it.
	recent map[auditKey]*Admin // recent has the last repeat of each recent entry, or nil if none is unreported.
	timer  *time.Timer         // timer runs while recent has entries.
	closed bool
}

// auditKey is what an entry has in common with its repeats.
type auditKey struct{ subject, keyID, issuer, host, operation, target, outcome string }

// record writes the entry for a request that has ended, if the request needs one.
func (a *audit) record(c *Call) {
	// A sender without a valid token appears only in the request log, whatever the error, so that strangers cannot
	// fill the disk. A token that ends during its request has a Caller.
	stranger := a.needsTokens && c.Caller == nil
	if a.report == nil || stranger {
		return
	}

	forbidden := c.Code == PermissionDenied
	onlyReadsMetadata := c.Method.readOnly && c.Method.metadataOnly
	if onlyReadsMetadata && !forbidden {
		return // The request has changed nothing, and has seen no tenant's data.
	}

	// Each change has its own entry, because two changes of one target may differ. The exceptions are imports and
	// undos, which consist of thousands of requests.
	e := newAuditEntry(c, c.Target)
	changesNothing := forbidden || c.Code == InvalidArgument || c.NoEffect || c.Method.readOnly
	if changesNothing || c.Method == importVersions || c.Method == undoChanges {
		a.writeUnlessRepeated(e)
	} else {
		a.report(e)
	}
}

// newAuditEntry returns an entry that shares no memory with the request, and so may outlive it.
func newAuditEntry(c *Call, target string) *Admin {
	e := &Admin{Peer: c.Source.Peer(), Call: &Call{
		Method: c.Method, Target: strings.Clone(target), Plan: c.Plan, Code: c.Code, Reason: c.Reason,
		id: strings.Clone(c.RequestID()),
	}}
	if c.Caller != nil {
		e.Subject = c.Caller.principal.Subject
		e.KeyID = c.Caller.principal.KeyID
		e.Issuer = c.Caller.principal.Issuer
	}
	return e
}

// writeUnlessRepeated reports an entry, or only counts it if an equal entry is recent.
func (a *audit) writeUnlessRepeated(e *Admin) {
	host, _, _ := net.SplitHostPort(e.Peer) // The port is left out, because each new connection has another.
	key := auditKey{e.Subject, e.KeyID, e.Issuer, host, e.Method.Name, e.Target, e.Outcome()}

	a.mu.Lock()
	defer a.mu.Unlock()
	if last, repeated := a.recent[key]; repeated {
		e.Dropped = 1
		if last != nil {
			e.Dropped += last.Dropped
		}
		a.recent[key] = e
		return
	}

	a.report(e)
	if a.closed || len(a.recent) >= maxRecentEntries {
		// Repeats get their own entries, because a count would never be reported, or has no room.
		return
	}
	if len(a.recent) == 0 {
		a.timer = time.AfterFunc(repeatInterval, a.tick)
	}
	a.recent[key] = nil
}

// tick reports the repeats of one interval, and keeps the timer running while entries are recent.
func (a *audit) tick() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reportDropped()
	if len(a.recent) > 0 {
		a.timer.Reset(repeatInterval)
	}
}

// reportDropped reports the repeats since the last call, and forgets the entries that had none. The caller holds mu.
func (a *audit) reportDropped() {
	for key, last := range a.recent {
		if last == nil {
			delete(a.recent, key)
			continue
		}
		a.report(last)
		a.recent[key] = nil
	}
}
