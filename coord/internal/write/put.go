package write

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/panics"
)

// A client chooses the timestamp of a named version, so these limits keep it close to the coordinator's clock.
const (
	// maxLead is how far a version may be ahead. Ballots follow it, also those of other keys and tenants.
	maxLead = 250 * time.Millisecond
	// A version that is further ahead waits for the clock. Beyond maxEarly, no coordinator can have offered its stamp.
	maxEarly = 2 * cluster.MaxClockTolerance
	// maxAge is how far a version that is sent may be behind. Clients, backups and undos take it for the write's time.
	maxAge = cluster.MaxClockTolerance
	// A value's life counts from its version, and may be shorter for that by 1 % and by maxLifeLost at most.
	maxLifeLost = 100 * time.Millisecond
)

var (
	// errEarlyStamp is a coord.ErrLateStamp, so that the client pauses its stamps, but has its own text.
	errEarlyStamp = fmt.Errorf("%.0w%v: the stamp of the request is more than %v ahead of the time of the cluster;"+
		" do not retry, but read the key", coord.ErrLateStamp, coord.ErrOutcomeUnknown, maxEarly)
	errForgotten = fmt.Errorf("%w: another write has replaced the key, and too many replicas have restarted or changed"+
		" to tell whether this one came before; do not retry, but read the key", coord.ErrOutcomeUnknown)

	// errMustAsk ends a run of the transaction that needs the answer of the replicas.
	errMustAsk = errors.New("only the replicas know whether the put has taken effect")
)

// put is one attempt of a stamped put or delete.
type put struct {
	coord.Waiter
	x       *Writer
	ctx     context.Context
	meter   coord.Meter
	req     coord.WriteRequest
	covered bool
	version coord.NamedVersion

	sent   bool       // sent is set if this attempt may have stored the version on a replica.
	answer coord.Fate // answer is what the replicas have said of the version, if they were asked. It stays true.
}

// startPut starts a put or delete for whose stamp coord.Topology.NamesVersions holds, and returns at once. Its value
// has at most MaxPutBytes. The waiter receives what kv.Executor.StartWrite gives.
func (x *Writer) startPut(ctx context.Context, m coord.Meter, req coord.WriteRequest, w coord.Waiter) {
	if err := x.AdmitStamp(req.Stamp); err != nil {
		w.Written(coord.WriteResult{}, coord.Failed(coord.NotApplied, err))
		return
	}
	p := &put{Waiter: w, x: x, ctx: ctx, meter: m, req: req, version: versionOf(&req)}
	p.covered = x.Unique.Covers(req.Tenant, req.Key)
	p.start()
}

// versionOf returns the version that a request names. Any other content gives another version.
func versionOf(req *coord.WriteRequest) coord.NamedVersion {
	content := fingerprintOf(req)
	text := binary.AppendVarint(make([]byte, 0, 256), int64(req.Stamp))
	text = append(text, content[:]...)
	for _, name := range [...]string{req.Tenant, req.Key, req.IdempotencyKey} {
		text = binary.AppendUvarint(text, uint64(len(name)))
		text = append(text, name...)
	}
	return req.Stamp.Version(sha256.Sum256(text))
}

// start chooses the attempt's way.
func (p *put) start() {
	age := p.x.Cluster.Clock.Wall().Sub(time.Unix(0, p.version.Timestamp))
	tolerated := maxAge
	if p.req.TTL > 0 {
		tolerated = min(p.req.TTL/100, maxLifeLost)
	}

	switch {
	case age < -maxEarly:
		p.Waiter.Written(coord.WriteResult{}, coord.Failed(coord.InDoubt, errEarlyStamp))
	case age < -maxLead:
		go p.startAfter(-age - maxLead)
	case age > tolerated, p.covered, p.req.Rejection != nil, p.x.HotKeys.Hot(p.req.Tenant, p.req.Key):
		go p.transact()
	default:
		plain := p.req
		plain.IdempotencyKey = ""
		plain.Stamp = 0
		plain.Named = p.version
		plain.Level = p.x.levelOf(plain.Level)
		p.req.Trace = nil // A trace has one operation.
		p.x.Keys.StartWrite(p.ctx, p.meter, plain, p)
	}
}

// startAfter starts the attempt after a pause, unless its deadline comes first.
func (p *put) startAfter(pause time.Duration) {
	defer panics.Handle(p.x.Cluster.ReportPanic) // Only the waiter can panic here.
	ctx, cancel := context.WithDeadline(p.ctx, p.x.deadline(p.req.Deadline))
	defer cancel()
	if slept := backoff.Sleep(ctx, pause); !slept {
		p.Waiter.Written(coord.WriteResult{}, coord.Failed(coord.NotApplied, cluster.AbandonError(ctx)))
		return
	}
	p.start()
}

// Written receives the result of the plain write.
func (p *put) Written(result coord.WriteResult, err error) {
	outbid := errors.Is(err, coord.ErrOutbid)
	if !outbid && !isRefusal(err) {
		p.Waiter.Written(result, err)
		return
	}

	if outbid {
		p.x.HotKeys.Conflict(p.req.Tenant, p.req.Key, false)
	}
	failure, _ := errors.AsType[*coord.WriteError](err)
	p.sent = failure.Outcome == coord.InDoubt
	go p.transact()
}

// isRefusal reports whether a plain write was refused for a reason that does not apply to a retry.
func isRefusal(err error) bool {
	return errors.Is(err, coord.ErrTenantFrozen) || errors.Is(err, coord.ErrBecameUnique) ||
		errors.Is(err, coord.ErrUndone)
}

// transact runs the put as a transaction, and responds.
func (p *put) transact() {
	defer panics.Handle(p.x.Cluster.ReportPanic) // Only the waiter can panic here.
	result, err := p.run()
	if err != nil && p.sent {
		err = inDoubt(err)
	}
	p.Waiter.Written(writeResult(&result), err)
}

// run runs the put's transaction, and again after the question if it needs the answer.
func (p *put) run() (coord.UpdateResult, error) {
	// Unlike a plain write, the transaction fetches the key's value.
	if err := p.meter.AwaitSlot(); err != nil {
		return coord.UpdateResult{}, coord.Failed(coord.NotApplied, err)
	}

	w := asUpdate(p.meter, &p.req)
	w.Covered = p.covered
	w.Stamped = true
	w.put = p
	w.Above = p.version.Floor()

	result, err := p.x.run(p.ctx, w)
	if !errors.Is(err, errMustAsk) {
		return result, err
	}
	if err := p.ask(); err != nil {
		return coord.UpdateResult{}, err
	}
	w.Trace = nil
	return p.x.run(p.ctx, w)
}

// judge returns the outcome of a put whose version has taken effect, given the key's committed state. Without an
// outcome and an error, the version will never take effect once the transaction has committed.
func (p *put) judge(found *coord.State, undone *coord.UndonePeriods, now time.Time) (*outcome, error) {
	switch p.version.Fate(found.Base, p.answer) {
	case coord.FateLost:
		return nil, nil
	case coord.FateUnknown:
		return nil, errMustAsk
	}
	done := &outcome{duplicate: !p.sent}
	done.change = p.change()
	if p.isUndone(done, undone, now) {
		return nil, coord.ErrUndone
	}

	if found.Change == done.change {
		done.clock = found.Clock // Nothing keeps the vector clock of a version that was replaced.
	}
	return done, nil
}

// change returns the id of the named version.
func (p *put) change() coord.ChangeID {
	ballot := p.version.Ballot()
	return (&coord.Head{Timestamp: ballot.Timestamp, Writer: ballot.Writer}).Change()
}

// isUndone reports whether an outcome would acknowledge the named version, although an undo may have taken that back.
func (p *put) isUndone(o *outcome, undone *coord.UndonePeriods, now time.Time) bool {
	return o.change == p.change() && undone.Covers(time.Unix(0, p.version.Timestamp), now)
}

// ask learns from a majority whether it has admitted the version. The key has a higher plain write, so the promises of
// that majority keep out the version and its descendants from now on.
func (p *put) ask() error {
	result, err := p.x.Transactions.Update(p.ctx, p.meter, coord.UpdateRequest{
		Tenant: p.req.Tenant, Key: p.req.Key, Level: coord.Quorum, Deadline: p.req.Deadline,
		Asks: p.version, Locking: true, Update: keep,
	})
	if hasForgotten(err) {
		return coord.Failed(coord.InDoubt, errForgotten)
	}
	p.answer = result.Answer
	return err
}

// hasForgotten reports whether a question has failed only because replicas have forgotten the answer. If another
// replica has failed too, a retry may still get the answer from that one.
func hasForgotten(err error) bool {
	failed, ok := errors.AsType[*coord.QuorumError](err)
	if !ok {
		return false
	}
	for _, replica := range failed.Replicas {
		if !errors.Is(replica.Err, coord.ErrAdmissionForgotten) {
			return false
		}
	}
	return len(failed.Replicas) > 0
}
