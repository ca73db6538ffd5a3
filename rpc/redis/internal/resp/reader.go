package resp

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/pairdb/coordinator/coord"
)

// These limits apply to one command.
const (
	maxArguments    = 1<<17 + 16 // maxArguments lets one ZADD send the most members that a sorted set may have.
	maxCommandBytes = 2*coord.MaxValueBytes + 1<<20
	maxLineBytes    = 64 << 10 // maxLineBytes limits an inline command, which is plain text.
)

const (
	idleBuffer = 1 << 10 // A connection begins with a buffer of this size.
	// A read buffer of at least this size counts against the memory limit. An AUTH command fits into less.
	largeBuffer = 32 << 10
)

// Memory limits the bytes that all clients together may occupy.
type Memory interface {
	HasRoom(bytes int) bool
	Hold(bytes int)
}

// Reader splits what a client sends into commands: arrays of bulk strings, or lines of
// words. The buffer grows with the bytes received, never with a length that a client declares.
// A Reader is not safe for concurrent use.
type Reader struct {
	from   io.Reader
	memory Memory

	buf   []byte
	start int // start is the offset in buf of the command that is being parsed.
	at    int // The bytes buf[:at] are parsed.
	// missing counts the current command's arguments that have not fully arrived, and is 0 between commands.
	missing  int
	spans    []span // spans holds the positions in buf of the current command's arguments that have fully arrived.
	args     [][]byte
	detached bool // detached is set if buf must not be reused, because Own has returned a slice of buf.
}

// span is where an argument is, counted from the start of the command.
type span struct{ from, to int32 }

var errTooLarge = errors.New("the command is too large")

// ErrNoMemory means that Memory has no room for a larger buffer.
var ErrNoMemory = errors.New("too many bytes of commands are in memory")

// NewReader returns a Reader whose large buffers count against the limit in memory, until Close.
func NewReader(from io.Reader, memory Memory) *Reader { return &Reader{from: from, memory: memory} }

// Buffered reports whether a part of the next command has been read.
func (r *Reader) Buffered() bool { return r.start < len(r.buf) }

// Pending reports whether a part of the next command has arrived, or may be waiting because the buffer is full.
func (r *Reader) Pending() bool { return r.Buffered() || len(r.buf) == cap(r.buf) }

// Next returns the next command. If more is true, the command is incomplete, and the caller must call Fill.
// The arguments are valid until the next Fill.
func (r *Reader) Next() (args [][]byte, more bool, err error) {
	if r.missing == 0 {
		if r.at < len(r.buf) && r.buf[r.at] == tlsHandshake {
			return nil, true, ErrForeign
		}
		line, ok, err := r.line()
		if !ok || err != nil {
			return nil, true, err
		}
		if len(line) == 0 || line[0] != '*' {
			r.start = r.at
			args, err = inline(line)
			return args, false, err
		}
		if bytes.HasPrefix(line, []byte("*-")) { // A negative length counts as an empty array.
			line = []byte("*0")
		}
		if r.missing, err = size(line[1:], maxArguments); err != nil {
			return nil, true, fmt.Errorf("invalid multibulk length: %w", err)
		}
		r.spans = r.spans[:0]
	}
	for ; r.missing > 0; r.missing-- {
		began := r.at
		line, ok, err := r.line()
		switch {
		case !ok || err != nil:
			return nil, true, err
		case len(line) == 0 || line[0] != '$':
			return nil, true, fmt.Errorf("expected '$', got %.1q", line)
		}
		length, err := size(line[1:], maxCommandBytes-(r.at-r.start))
		if err != nil {
			return nil, true, fmt.Errorf("invalid bulk length: %w", err)
		}
		end := r.at + length
		if end+2 > len(r.buf) {
			r.at = began
			return nil, true, nil
		}
		if r.buf[end] != '\r' || r.buf[end+1] != '\n' {
			return nil, true, errors.New("a bulk string is longer than stated")
		}
		r.spans = append(r.spans, span{int32(r.at - r.start), int32(end - r.start)})
		r.at = end + 2
	}
	r.args = r.args[:0]
	for _, s := range r.spans {
		r.args = append(r.args, r.buf[r.start:][s.from:s.to:s.to])
	}
	r.start = r.at
	return r.args, false, nil
}

// line returns the next line without the line break. The result ok is false if the line is incomplete.
func (r *Reader) line() (line []byte, ok bool, err error) {
	n := bytes.IndexByte(r.buf[r.at:], '\n')
	if n < 0 {
		if len(r.buf)-r.at > maxLineBytes {
			return nil, false, errors.New("too big inline request")
		}
		return nil, false, nil
	}
	line = bytes.TrimSuffix(r.buf[r.at:r.at+n], []byte("\r"))
	r.at += n + 1
	return line, true, nil
}

func size(text []byte, most int) (n int, err error) {
	if len(text) == 0 || len(text) > 10 {
		return 0, errors.New("not a number")
	}
	for _, digit := range text {
		if digit < '0' || digit > '9' {
			return 0, errors.New("not a number")
		}
		n = n*10 + int(digit-'0')
	}
	if n > most {
		return 0, errTooLarge
	}
	return n, nil
}

// Fill waits for more bytes. An error is ErrNoMemory or comes from the underlying reader.
func (r *Reader) Fill() error {
	rest := len(r.buf) - r.start
	switch {
	case r.detached, rest == 0 && cap(r.buf) >= largeBuffer, cap(r.buf) == 0:
		// The buffer is missing, given away by Own, or needlessly large, so the unfinished command moves to a new one.
		if err := r.move(max(idleBuffer, 2*rest)); err != nil {
			return err
		}
	case len(r.buf) < cap(r.buf) && rest > 0:
	case len(r.buf) == cap(r.buf) && 2*cap(r.buf) < largeBuffer:
		// The commands of one read share a transaction, so a client that fills the buffer gets a larger one.
		if err := r.move(2 * cap(r.buf)); err != nil {
			return err
		}
	case r.start > cap(r.buf)/2 || rest == 0:
		copy(r.buf, r.buf[r.start:])
		r.at = r.at - r.start
		r.start = 0
		r.buf = r.buf[:rest]
	default:
		if err := r.move(2 * cap(r.buf)); err != nil {
			return err
		}
	}
	n, err := r.from.Read(r.buf[len(r.buf):cap(r.buf)])
	r.buf = r.buf[:len(r.buf)+n]
	if n > 0 {
		return nil
	}
	return err
}

// move copies the unfinished command to a new buffer of the given size.
func (r *Reader) move(size int) error {
	r.hold(-cap(r.buf)) // The old buffer stops counting against the memory limit, because it is about to be replaced.
	if size >= largeBuffer && !r.memory.HasRoom(size) {
		r.hold(cap(r.buf))
		return ErrNoMemory
	}
	r.hold(size) // Count the memory before allocating it, because other connections check the limit meanwhile.
	next := make([]byte, len(r.buf)-r.start, size)
	copy(next, r.buf[r.start:])
	r.args = nil // The parsed arguments point into the old buffer, and would keep it in memory.
	if r.missing == 0 {
		r.spans = nil
	}
	r.at = r.at - r.start
	r.start = 0
	r.buf = next
	r.detached = false
	return nil
}

func (r *Reader) hold(bytes int) {
	if bytes >= largeBuffer || bytes <= -largeBuffer {
		r.memory.Hold(bytes)
	}
}

// Close releases the buffer, but does not close the underlying reader.
func (r *Reader) Close() {
	r.hold(-cap(r.buf))
	r.buf = nil
}

// Own returns an argument that stays valid after Fill. A small argument is copied. For a large argument,
// the Reader gives up the buffer instead.
func (r *Reader) Own(argument []byte) []byte {
	if len(argument) >= largeBuffer && len(argument) > cap(r.buf)/2 {
		r.detached = true
		return argument
	}
	return append(make([]byte, 0, len(argument)), argument...)
}
