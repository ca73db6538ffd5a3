package redis

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

const (
	// maxBatch and maxBatchBytes limit the commands that are parsed and have no reply yet.
	maxBatch      = 1024
	maxBatchBytes = 8 << 20
	// argumentBytes is about how much memory the operation and the reply for one argument of a command occupy.
	argumentBytes = 320
	// argumentCost is the fixed CPU work for each argument of a command, expressed as a number of bytes handled.
	argumentCost = 16
	// smallCommand is the size in bytes up to which a command does not count against the client's memory limit.
	smallCommand = 2 << 10
	// idleBatch is how many commands an idle connection keeps space for.
	idleBatch = 32
)

// connection reads and parses the commands of one client, and sends the replies.
type connection struct {
	server   *Server
	session  *session
	executor executor
	conn     net.Conn
	admitted *admission.Conn // admitted is the network connection underneath TLS.
	memory   *memory
	socket   *duplex
	in       *resp.Reader
	id       int64
	name     string

	resp3 bool
	// denied is the reason why the client must send AUTH before other commands, or nil.
	denied error
	// expires is when the token expires, without the leeway, and may be zero (see expiryOf).
	expires time.Time
	selection

	transaction transaction
	pipelines   pipelines

	batch  []job
	bytes  int // bytes is the memory of the parsed commands that wait in batch.
	ending bool
}

// selection is the result of the last SELECT.
type selection struct {
	db int
	// noDatabase is set after SELECT has failed. Commands on keys are then rejected, because many clients
	// ignore the failure, and would use the keys of the wrong database.
	noDatabase bool
}

// serve executes commands until the connection ends.
func (c *connection) serve() {
	c.socket = newDuplex(c.conn, c.memory, func() bool { return !c.anonymous() })
	defer c.socket.release()
	c.in = resp.NewReader(c.socket, c.memory)
	defer c.in.Close()
	defer c.discard()
	for !c.ending {
		args, more, err := c.in.Next()
		switch {
		case err != nil:
			c.abort("ERR Protocol error: "+err.Error(), rejections.ProtocolError)
		case !more && len(args) > 0:
			c.take(args)
		}
		if more && !c.ending {
			c.findPipelineEnd()
		}
		if more || c.ending || len(c.batch) >= maxBatch || c.bytes >= maxBatchBytes || c.anonymous() {
			c.flush()
		}
		if more && !c.ending {
			c.receive()
		}
	}
}

// receive waits for more input, and then checks that the coordinator takes commands and the client's token
// is still valid.
func (c *connection) receive() {
	withinCommand := c.in.Pending()
	if err := c.fill(); err != nil {
		if errors.Is(err, resp.ErrNoMemory) {
			switch {
			case c.expired() && c.pipelines.between:
				c.hangUp()
			case c.denied != nil:
				text := fmt.Sprintf("NOAUTH Authentication required. A token has at most %d bytes.", auth.MaxTokenBytes)
				c.abort(text, rejections.Unauthenticated)
			default:
				c.abort("ERR OVERLOADED: "+err.Error()+" (not_applied)", rejections.Overloaded)
			}
			c.flush()
		}
		c.ending = true
		return
	}

	// A pipeline that has begun goes on during a shutdown, which waits for the connection.
	closed := c.session.gate.Traffic.Closed()
	goesOn := c.shuttingDown() && !c.pipelines.between
	if !goesOn && (c.session.closed == nil || !withinCommand) {
		c.session.closed = closed
	}
	if c.denied == nil {
		c.lapse(c.checkToken())
	}
}

// abort ends the connection with a last reply, because the input cannot be parsed any further.
func (c *connection) abort(reply string, reason rejections.Reason) {
	c.count(reason)
	c.batch = append(c.batch, newJob(command.BadArguments(reply)))
	c.ending = true
}

// abandon frees what a connection holds after a panic that belongs to no single command. The client gets no further
// reply, because it could not tell which command a reply belongs to.
func (c *connection) abandon(fault error) {
	c.session.gate.ReportPanic(fault)
	c.session.gate.Traffic.Leave(len(c.executor.round.steps))
	c.executor.drop(c.batch)
}

func (c *connection) count(reason rejections.Reason) {
	c.session.gate.Rejections().Add(rejections.Redis, reason)
}

func (c *connection) countRefusal(r *resp.Reply) {
	if cause, name := r.Cause(); cause == resp.Missing {
		c.session.gate.Rejections().AddUnknownCommand(name, true)
	} else {
		c.count(rejections.Reason(cause.String()))
	}
}

// flush runs the commands parsed so far, and sends the replies in order. If the client does not read the replies,
// the remaining commands do not run, and the connection ends.
func (c *connection) flush() {
	if len(c.batch) == 0 {
		return
	}
	out := c.server.writers.Get().(*bufio.Writer)
	out.Reset(c.socket)
	jobs := c.batch
	err := error(nil)
	for len(jobs) > 0 && err == nil {
		done := jobs[:c.executor.advance(jobs)]
		if len(done) == len(jobs) {
			c.resumeAfterPipeline()
		}
		for i := range done {
			if done[i].Reply.IsRefusal() {
				c.countRefusal(&done[i].Reply)
			}
			done[i].Reply.Encode(out, c.resp3)
		}
		c.executor.drop(done)
		jobs = jobs[len(done):]
		// Writing nothing to the buffered writer reveals whether an earlier reply could not be sent.
		_, err = out.Write(nil)
	}
	if len(jobs) > 0 {
		c.executor.drop(jobs)
	}
	c.ending = out.Flush() != nil || c.ending
	out.Reset(nil)
	c.server.writers.Put(out)
	c.batch = c.batch[:0]
	c.bytes = 0
	if r := &c.executor.round; max(cap(c.batch), cap(r.steps)) > idleBatch {
		c.batch = nil
		r.steps = nil
		r.keys = nil
	}
}

// take parses a command, and queues the command until connection.flush runs it.
func (c *connection) take(args [][]byte) {
	cmd := c.server.commands.Lookup(args[0])
	if c.expired() && c.pipelines.between && !answeredAfterExpiry(cmd) {
		c.hangUp()
		return
	}
	c.pipelines.between = false
	if cmd != nil && cmd.Is(command.Session) {
		// A command such as AUTH or HELLO changes the tenant or the protocol, so the earlier commands must run first.
		c.flush()
		if c.ending {
			return
		}
		// Commands on keys are rejected until this login succeeds.
		c.session.noTenant = c.session.noTenant || c.namesOtherTenant(cmd, args)
	}
	size := len(args) * argumentBytes
	overhead := size
	for _, argument := range args {
		size += len(argument)
	}
	queued := c.transaction.bytes
	t, accepted := c.parse(cmd, args, overhead)
	size = size + t.Memory
	overhead = overhead + t.Memory
	size += t.Retains
	switch x := &c.transaction; {
	case !accepted && cmd != nil && cmd.Name == "exec":
		c.discard()
	case !accepted:
		x.broken = x.broken || x.open || (cmd != nil && cmd.Name == "watch")
	case x.open && !cmd.Is(command.Immediate):
		x.flushes = x.flushes || (t.Serial != nil && cmd.Is(command.Write))
		x.lists = x.lists || (t.Serial != nil && cmd.Is(command.ReadOnly))
		t = c.queue(t, size)
	}
	// The Reader has already counted the arguments against the memory limit, so only the rest of a large command is
	// counted here. For EXEC, the rest includes the commands that were queued since MULTI.
	j := newJob(t)
	j.writes = cmd != nil && (cmd.Is(command.Write) || cmd.Name == "exec")
	more := t.Reply.Size() + max(queued-c.transaction.bytes, 0)
	size += more
	if size > smallCommand {
		c.executor.hold(&j, overhead+more)
	}
	j.cost = (size - t.Retains - len(args)*(argumentBytes-argumentCost)) / max(len(t.Steps), 1)
	c.batch = append(c.batch, j)
	c.bytes = c.bytes + size
	if t.Serial != nil && cmd.Name == "exec" {
		c.flush() // EXEC runs before more is parsed, because a SELECT inside MULTI counts only if EXEC succeeds.
	}
}

// parse turns a command into the operations to run. If the command is not accepted, t.Reply is the error.
func (c *connection) parse(cmd *command.Command, args [][]byte, overhead int) (t command.Task, accepted bool) {
	reject := func(err error) command.Task {
		return command.Replied(rejection(c.session.fail(err, !cmd.Is(command.Write))))
	}
	defer panics.Handle(func(fault error) {
		t = command.Replied(c.session.internalError(fault))
		accepted = false
	})
	switch {
	case cmd == nil:
		name := resp.Printable(args[0])
		if strings.EqualFold(name, "cluster") { // Clients probe with CLUSTER, and look for "cluster" in the error.
			return command.BadArguments("ERR This instance has cluster support disabled"), false
		}
		c.session.gate.Rejections().AddUnknownCommand(name, c.denied == nil)
		return command.BadArguments("ERR unknown command '" + name + "'"), false
	case !cmd.Accepts(len(args)):
		c.count(rejections.InvalidRequest)
		return command.BadArguments(command.ArityError(cmd.Name)), false
	case c.loginPostponed() && !cmd.Is(command.BeforeAuth):
		return command.Replied(postponement(c.session.fail(c.denied, !cmd.Is(command.Write)))), false
	case c.denied != nil && !cmd.Is(command.BeforeAuth):
		c.count(rejections.Unauthenticated)
		return command.BadArguments("NOAUTH Authentication required."), false
	case cmd.Is(command.Session) && !cmd.Is(command.Immediate) && c.transaction.open:
		// AUTH inside MULTI would change the queued commands' tenant.
		c.count(rejections.InvalidRequest)
		return command.BadArguments("ERR Command not allowed inside a transaction"), false
	case overhead > limit.Large && !c.memory.HasRoom(overhead):
		return c.rejectForMemory(cmd), false
	case cmd.Name == "ping" && c.session.loading():
		return command.Replied(postponement(entry.Explain(c.session.closed, ""))), true
	case cmd.Name == "select":
		c.noDatabase = true // Commands on keys are rejected unless this SELECT succeeds and clears the flag.
	}
	t = cmd.Parse(c, args)
	switch usesKeys := len(t.Steps) > 0 || t.Serial != nil; {
	case !usesKeys:
		if t.Fault != command.NoFault && t.Fault != command.StoreFault {
			c.count(rejections.InvalidRequest)
		}
	case c.noDatabase:
		return reject(errNoDatabase), false
	case c.session.noTenant:
		return reject(errNoTenant), false
	case c.transaction.flushes && len(t.Steps) > 0:
		return reject(errAfterFlush), false
	case c.transaction.lists && len(t.Steps) > 0 && !cmd.Is(command.ReadOnly): // The listing would see the write.
		return reject(errAfterListing), false
	case t.Memory > limit.Large && !c.memory.HasRoom(t.Memory):
		return c.rejectForMemory(cmd), false
	case c.session.closed != nil:
		return command.Replied(postponement(c.session.fail(c.session.closed, !cmd.Is(command.Write)))), false
	case c.transaction.open && t.Serial != nil && cmd.Is(command.Write): // A flush runs after its block has committed.
		if refusal := c.session.refuseFlush(); refusal != nil {
			return command.Replied(*refusal), false
		}
	}
	return t, t.Fault < command.MultiFault && !t.Reply.IsRefusal()
}

// rejectForMemory returns the reply to a command for which there is no memory now.
func (c *connection) rejectForMemory(cmd *command.Command) command.Task {
	c.flush() // The failure must halt only the commands behind this one.
	failure := c.session.fail(limit.ErrNoMemory, !cmd.Is(command.Write))
	c.session.halt.note(failure, cmd.Is(command.Write), 0)
	return command.Replied(rejection(failure))
}
