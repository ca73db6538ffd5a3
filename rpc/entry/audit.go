package entry

import (
	"context"
	"errors"
	"fmt"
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
// the data, because the process may be killed before the request ends. So AuditAccess waits for the audit log, at
// most auditTimeout, and after an error the request must show nothing. AuditAccess must not be called concurrently,
// and does nothing for a Call that no Gate serves.
func (c *Call) AuditAccess(tenant string) error {
	if c.audit == nil || c.audit.report == nil {
		return nil
	}
	e := newAuditEntry(c, tenant)
	e.running = true
	if err := awaitEntry(c.audit.writeUnlessRepeated(e)); err != nil {
		c.fail(err) // The console's handlers return no error for the entry at the request's end.
		return err
	}
	c.accessAudited = true
	return nil
}

// auditResponse writes the entry of a successful request whose response is about to show data to the holder of a role.
// It waits as AuditAccess does, and does nothing for other requests.
func (c *Call) auditResponse() error {
	isPreview := c.Method == undoChanges && c.Plan
	if !c.Method.returnsDataToRole() && !isPreview && c.Method != enforceUnique {
		return nil
	}
	err := awaitEntry(c.audit.record(c))
	c.endAudited = err == nil // Otherwise a second entry says that the request has failed after all.
	return err
}

// auditTimeout is how long a request for data waits for its entry in the audit log.
const auditTimeout = 3 * time.Second

var errUnaudited = errors.New("no data is shown, because the audit log has not taken the entry for this request")

// awaitEntry waits with a result of Options.Audit.
func awaitEntry(written AuditWait) error {
	if written == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), auditTimeout)
	defer cancel()
	if err := written(ctx); err != nil {
		return fmt.Errorf("%w: %w", errUnaudited, err)
	}
	return nil
}

// AuditWait waits until an entry of the audit log is written. It fails if the entry is lost, or if ctx ends first.
// It is safe for concurrent use. Nil means that there is nothing to wait for.
type AuditWait = func(ctx context.Context) error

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
	report      func(*Admin) AuditWait
	needsTokens bool

	mu     sync.Mutex // mu is also held during a report of repeats, so that CloseAudit waits for it.
	recent map[auditKey]*recentEntry
	timer  *time.Timer // timer runs while recent has entries.
	closed bool
}

// recentEntry is an entry whose repeats are only counted.
type recentEntry struct {
	written AuditWait // written belongs to the entry, or to the latest report of its repeats.
	repeat  *Admin    // repeat is the last repeat, or nil if none is unreported.
}

// auditKey is what an entry has in common with its repeats.
type auditKey struct{ subject, keyID, issuer, host, operation, target, outcome string }

// record writes the entry for a request that has ended, if the request needs one.
func (a *audit) record(c *Call) AuditWait {
	// A sender without a valid token appears only in the request log, whatever the error, so that strangers cannot
	// fill the disk. A token that ends during its request has a Caller.
	stranger := a.needsTokens && c.Caller == nil
	if a.report == nil || stranger {
		return nil
	}

	forbidden := c.Code == PermissionDenied
	onlyReadsMetadata := c.Method.readOnly && c.Method.metadataOnly
	if onlyReadsMetadata && !forbidden {
		return nil // The request has changed nothing, and has seen no tenant's data.
	}

	// Each change has its own entry, because two changes of one target may differ. The exceptions are imports and
	// undos, which consist of thousands of requests.
	e := newAuditEntry(c, c.Target)
	changesNothing := forbidden || c.Code == InvalidArgument || c.NoEffect || c.Method.readOnly
	if changesNothing || c.Method == importVersions || c.Method == undoChanges {
		return a.writeUnlessRepeated(e)
	}
	return a.report(e)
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
func (a *audit) writeUnlessRepeated(e *Admin) AuditWait {
	host, _, _ := net.SplitHostPort(e.Peer) // The port is left out, because each new connection has another.
	key := auditKey{e.Subject, e.KeyID, e.Issuer, host, e.Method.Name, e.Target, e.Outcome()}

	a.mu.Lock()
	defer a.mu.Unlock()
	if recent := a.recent[key]; recent != nil {
		e.Dropped = 1
		if recent.repeat != nil {
			e.Dropped += recent.repeat.Dropped
		}
		recent.repeat = e
		// Otherwise the retry of a request that a stalled log has failed would get the data.
		return recent.written
	}

	written := a.report(e)
	if a.closed || len(a.recent) >= maxRecentEntries {
		// Repeats get their own entries, because a count would never be reported, or has no room.
		return written
	}
	if len(a.recent) == 0 {
		a.timer = time.AfterFunc(repeatInterval, a.tick)
	}
	a.recent[key] = &recentEntry{written: written}
	return written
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
	for key, recent := range a.recent {
		if recent.repeat == nil {
			delete(a.recent, key)
			continue
		}
		recent.written = a.report(recent.repeat)
		recent.repeat = nil
	}
}
