package redis

import (
	"bufio"
	"context"
	"errors"
	"net"
	"strings"
	"time"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

const (
	// maxBatch and maxBatchBytes limit the commands that a client sends without waiting for
	// replies. The others stay unread until these have replies.
	maxBatch      = 1024
	maxBatchBytes = 8 << 20
	// writeTimeout is how long a client may take to read a reply, or a part of it.
	writeTimeout = 30 * time.Second
)

// connection is the connection of one client.
type connection struct {
	server *Server
	conn   net.Conn
	ctx    context.Context // of its operations; it ends with the connection
	in     *resp.Reader
	id     int64
	name   string

	resp3  bool
	tenant string
	caller *entry.Caller
	// denied is why commands are rejected until the client has sent AUTH; nil: they are not.
	denied error

	transaction transaction

	batch   []command.Task
	bytes   int // received for the batch
	ending  bool
	steps   []*command.Step // to run
	held    []startedStep   // their replies are not sent yet
	barrier barrier
}

// serve executes commands until the connection ends.
func (c *connection) serve() {
	defer c.in.Close()
	for !c.ending {
		began := c.in.Offset()
		args, more, err := c.in.Next()
		switch {
		case err != nil:
			c.batch = append(c.batch, command.Rejected("ERR Protocol error: "+err.Error()))
			c.ending = true
		case !more && len(args) > 0:
			c.batch = append(c.batch, c.take(args))
			c.bytes += c.in.Offset() - began
		}
		if (more || c.ending || len(c.batch) >= maxBatch || c.bytes >= maxBatchBytes) && !c.flush() {
			return
		}
		if more && !c.ending {
			if err := c.in.Fill(); err != nil {
				if errors.Is(err, resp.ErrNoMemory) {
					c.batch = append(c.batch, command.Rejected("ERR "+err.Error()))
					c.flush()
				}
				return
			}
		}
	}
}

// flush runs the batch and sends the replies. It reports false if the client does not take
// them.
func (c *connection) flush() bool {
	if len(c.batch) == 0 {
		return true
	}
	c.execute(c.batch)
	out := c.server.writers.Get().(*bufio.Writer)
	out.Reset(deadlineWriter{c.conn})
	for i := range c.batch {
		c.batch[i].Reply.Encode(out, c.resp3)
	}
	err := out.Flush()
	out.Reset(nil)
	c.server.writers.Put(out)
	c.release()
	clear(c.batch)
	c.batch, c.bytes = c.batch[:0], 0
	return err == nil
}

// deadlineWriter sets writeTimeout for each write.
type deadlineWriter struct{ conn net.Conn }

func (p deadlineWriter) Write(b []byte) (int, error) {
	if err := p.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return p.conn.Write(b)
}

// take makes a task of a command.
func (c *connection) take(args [][]byte) command.Task {
	name := strings.ToLower(string(args[0]))
	cmd := c.server.commands[name]
	var t command.Task
	switch {
	case cmd == nil && name == "cluster":
		t = command.Rejected("ERR This instance has cluster support disabled") // clients look for the word cluster
	case cmd == nil:
		t = command.Rejected("ERR unknown command '" + resp.Printable(args[0]) + "'")
	case !cmd.Accepts(len(args)):
		t = command.Rejected("ERR wrong number of arguments for '" + cmd.Name + "' command")
	case c.denied != nil && !cmd.open:
		return command.Rejected("NOAUTH Authentication required.")
	default:
		if cmd.session {
			// It may change what the commands before it depend on.
			c.execute(c.batch)
			c.settled()
		}
		inside := c.transaction.open && !cmd.control
		if t = cmd.parse(c, args); inside {
			return c.transaction.queue(t)
		}
		return t
	}
	c.transaction.broken = c.transaction.open
	return t
}

// settled keeps the replies of the batch, whose tasks have run.
func (c *connection) settled() {
	for i := range c.batch {
		c.batch[i] = command.Task{Reply: c.batch[i].Reply}
	}
}

// Own implements command.Env.
func (c *connection) Own(argument []byte) []byte { return c.in.Own(argument) }

// ID implements entry.Source.
func (c *connection) ID() string { return entry.RandomID() }

// Peer implements entry.Source.
func (c *connection) Peer() string { return c.conn.RemoteAddr().String() }
