package command

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Task is a parsed command, ready to run. A task has either operations on keys (Steps), a function that lists or
// flushes keys (Serial), or only a Reply.
type Task struct {
	Reply resp.Reply // Reply is the command's reply. The parser sets it if there is nothing to run.
	Fault Fault
	Steps []Step
	// Join combines the replies of the operations in Steps. Join may be nil if there is only one operation.
	Join func(replies []resp.Reply) resp.Reply
	// Divisible lets the Steps exceed a transaction, because caches delete and fetch many keys with one command.
	// Writes then run key by key, and so do reads unless their level is quorum.
	Divisible bool
	// Observes is set if the Steps remember the stored state of their keys, and so cannot be a part of a transaction.
	Observes bool
	// Guard, if set, is called after the earlier commands have ended. If it returns a reply, the command does not run.
	Guard func() *resp.Reply
	// Serial runs a command that lists or flushes keys, after the connection's earlier commands have ended. Scripts may
	// call no such command except KEYS and SCAN.
	Serial func(Keyspace) resp.Reply
	// Memory is how many bytes the command may allocate beyond the arguments and the values of the keys.
	Memory int
	// Retains is how many bytes the parsed command keeps in memory apart from the arguments, such as a compiled script.
	Retains int
}

// Fault says why a command could not be parsed. A MultiFault also has all effects of an ArgumentFault.
type Fault uint8

const (
	NoFault       Fault = iota
	ArgumentFault       // The arguments are wrong or unsupported.
	MultiFault          // The command is invalid, and makes the enclosing MULTI block fail.
	StoreFault          // A request that the parser made has failed, which makes the enclosing MULTI block fail too.
)

// Step is one operation of a command.
type Step struct {
	Key string // Key is encoded as it is stored (see package keyname). If Op has several keys, Key is the first.
	Op  Op
}

// Script returns the command's operation if that is a *Script, and otherwise nil.
func (t *Task) Script() *Script {
	if len(t.Steps) == 0 {
		return nil
	}
	script, _ := t.Steps[0].Op.(*Script)
	return script
}

// Composable reports whether the command can run in a transaction, by MultiKey.Declare and RunOn.
// The connection's earlier commands must be composable, or have ended.
func (t *Task) Composable() bool {
	if len(t.Steps) == 0 || t.Observes || (t.Guard != nil && t.Guard() != nil) {
		return false
	}
	script := t.Script()
	return script == nil || script.Unfinished != nil
}

// Blind reports whether the command does the same whatever its keys hold.
func (t *Task) Blind() bool {
	return !slices.ContainsFunc(t.Steps, func(s Step) bool {
		_, plain := s.Op.(*Put)
		return !plain
	})
}

// BadArguments returns the result of parsing an invalid command: a Task that only replies with an error.
func BadArguments(text string) Task { return Task{Reply: resp.Error(text), Fault: ArgumentFault} }

// AbortsMulti is like BadArguments, but the command also makes the enclosing MULTI block fail.
func AbortsMulti(text string) Task { return Task{Reply: resp.Error(text), Fault: MultiFault} }

// Refused returns a command that only replies with an error, for a request that Redis would execute; see resp.Refusal.
func Refused(cause resp.Cause, text string) Task { return Replied(resp.Refusal(cause, text)) }

// Replied returns a parsed command that has nothing to run, and only replies with r.
func Replied(r resp.Reply) Task { return Task{Reply: r} }

// OnKey returns a parsed command that consists of one operation on a key.
func OnKey[K string | []byte](key K, op Op) Task { return Task{Steps: []Step{{string(key), op}}} }

// Result combines the replies of the command's operations. The first error takes precedence.
func (t *Task) Result(replies []resp.Reply) resp.Reply {
	for i := range replies {
		if replies[i].IsError() {
			return replies[i]
		}
	}
	if t.Join == nil {
		return replies[0]
	}
	return t.Join(replies)
}

// Op is an operation that a Redis command asks of the store: a *Read, *Put, *Update, *MultiKey,
// *Transaction or *Script.
// An Op never changes, so one Op may be applied to several keys.
type Op interface {
	// Reply returns the reply for the client, given the result o of an operation that succeeded or found no key.
	Reply(o *entry.Operation) resp.Reply
}

// KeyOp is an Op on a single key: a *Read, *Put or *Update.
type KeyOp interface {
	Op
	// Request describes the operation as a request for package entry. The caller fills in tenant and key.
	Request() entry.KeyRequest
	// Apply computes the change and the reply from the key's current state.
	Apply(found *coord.State, now time.Time) (coord.Mutation, resp.Reply)
}

// Func is what a command does to one key. A Func must be pure, because a conflict may make it run several times.
type Func func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply)

// Read computes a reply from the result of a plain read, as GET does.
type Read struct {
	Run   Func            // Run computes the reply from the key's state, and must not change the key.
	Type  coord.ValueType // Type is the type of value that Run expects. The zero Type is a string.
	Other OtherType
	Bytes int // Bytes is the size of the client's arguments, for the tenant's limits.
	// InDraft, if set, is called instead of Run when the command is part of a MULTI block or script.
	InDraft func(*Draft) resp.Reply
}

// Request implements KeyOp.
func (r *Read) Request() entry.KeyRequest { return entry.KeyRequest{OtherBytes: r.Bytes} }

// Apply implements KeyOp.
func (r *Read) Apply(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	return r.Run.apply(r.Type, r.Other, found, now)
}

// Reply implements Op.
func (r *Read) Reply(o *entry.Operation) resp.Reply {
	_, reply := r.Apply(new(o.Read.State(o.Failure == nil)), o.Read.Now)
	return reply
}

// Put stores a string regardless of the key's current value, as a plain SET does. A Put needs no consensus.
type Put struct {
	value []byte
	life  entry.Expiry // life must be no expiry or a simple TTL (see entry.Expiry.IsPlain).
}

// Request implements KeyOp.
func (p *Put) Request() entry.KeyRequest {
	return entry.KeyRequest{Value: p.value, Expiry: p.life}
}

// Apply implements KeyOp.
func (p *Put) Apply(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	return storeUntil(p.value, p.life.End(found, now), now, resp.OK())
}

// Reply implements Op.
func (*Put) Reply(*entry.Operation) resp.Reply { return resp.OK() }

// Update atomically reads and changes a key, as INCR does.
type Update struct {
	Run   Func
	Type  coord.ValueType // Type is the type of value that Run expects and stores. The zero Type is a string.
	Other OtherType
	Value []byte // Value is what the client has sent for Run to store, if anything.
	// Bytes is the size of the data that the client has sent besides Value, for the tenant's limits.
	Bytes int
	// Deletes is set if Run only deletes the key, and does not need the current value.
	Deletes bool
	// SkipQuota allows the update although the tenant's storage quota is full. The value must not grow.
	SkipQuota bool
	// MayOnlyRead is set for a script that is not known to write, which a frozen tenant still runs.
	MayOnlyRead bool
	// InDraft, if set, is called instead of Run when the command is part of a MULTI block or script.
	InDraft func(*Draft) resp.Reply
}

// Request implements KeyOp.
func (u *Update) Request() entry.KeyRequest {
	return entry.KeyRequest{
		Value: u.Value, OtherBytes: u.Bytes, Delete: u.Deletes, SkipQuota: u.SkipQuota, MayOnlyRead: u.MayOnlyRead,
	}
}

// Apply implements KeyOp.
func (u *Update) Apply(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	return u.Run.apply(u.Type, u.Other, found, now)
}

// Reply implements Op.
func (*Update) Reply(o *entry.Operation) resp.Reply { return o.Response.(resp.Reply) }

// OtherType says what a Read or an Update does if the key holds a value of an unexpected type.
type OtherType uint8

const (
	RefuseOther   OtherType = iota // A key that holds another type than the command expects causes WrongTypeError.
	PreserveOther                  // The command accepts a value of any type, and a new value keeps that type.
	// The command accepts a value of any type, and a new value has the command's own type.
	ReplaceOther
	anyType // The command accepts a value of any type, and chooses the type of a new value.
)

// apply checks the type of the current value, calls run, and sets the type of the new value.
func (run Func) apply(
	want coord.ValueType, other OtherType, found *coord.State, now time.Time,
) (coord.Mutation, resp.Reply) {
	mismatch := found.Exists && found.Type != want
	if mismatch && other == RefuseOther {
		return Keep(resp.Error(WrongTypeError))
	}
	if mismatch && other == PreserveOther {
		want = found.Type
	}
	change, reply := run(found, now)
	if change.Kind == coord.MutationSet && other != anyType {
		change.Type = want
	}
	return change, reply
}

// Transaction is a transaction on several keys whose response is a resp.Reply. The connection sets the tenant.
type Transaction entry.Transaction

// Reply implements Op.
func (*Transaction) Reply(o *entry.Operation) resp.Reply { return o.Response.(resp.Reply) }

// Script is one attempt to run a Lua script or a MULTI block, whose keys and cost are known only at run time.
type Script struct {
	Op       // Op executes the script or MULTI block once, as a *Read, *Update or *Transaction.
	Cost int // Cost is the CPU work that the request's size does not reveal, as a number of bytes handled.
	// Divisible is set for a MULTI block without Lua scripts, which a client could send as a pipeline instead.
	Divisible bool
	// Unfinished is set if Op is a KeyOp. It reports whether a reply of Op only says that the script must run again.
	Unfinished func(resp.Reply) bool
	// Ended is called when Op has run or failed. Ended returns the operation that runs the script again, or nil if
	// reply is final.
	Ended func(reply resp.Reply, failed bool) *Step
}
