package resp

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/pairdb/coordinator/coord"
)

// Limits of one command.
const (
	maxArguments    = 1 << 16
	maxCommandBytes = 2*coord.MaxValueBytes + 1<<20
	maxLineBytes    = 64 << 10 // of a command in plain text
)

const (
	idleBuffer  = 1 << 10  // for a connection that waits for commands
	largeBuffer = 32 << 10 // from this size on, buffers count as memory; a token fits into a smaller one
)

// Memory limits the bytes that all clients together may occupy.
type Memory interface {
	HasRoom(bytes int) bool
	Hold(bytes int)
}

// Reader splits what a client sends into commands: arrays of bulk strings, or lines of
// words. Its buffer grows with the bytes received, never with a length that a client declares.
// It is not safe for concurrent use.
type Reader struct {
	from   io.Reader
	memory Memory

	buf      []byte
	start    int    // of the command that is being parsed
	at       int    // what comes before is parsed
	missing  int    // arguments of the command that are not complete; 0 between commands
	spans    []span // of the complete ones
	args     [][]byte
	detached bool // an argument from Own refers to buf
}

// span is where an argument is, counted from the start of the command.
type span struct{ from, to int32 }

var errTooLarge = errors.New("the command is too large")

// ErrNoMemory means that Memory has no room for a larger buffer.
var ErrNoMemory = errors.New("too many bytes of commands are in memory")

// NewReader returns a Reader whose large buffers count against memory until Close.
func NewReader(from io.Reader, memory Memory) *Reader { return &Reader{from: from, memory: memory} }

// Pending reports whether a part of the next command has arrived, or the buffer had no room for it.
func (r *Reader) Pending() bool { return r.start < len(r.buf) || len(r.buf) == cap(r.buf) }

// Next returns the next command. More is true if it is not complete: Fill must be called
// first. The arguments are valid until then.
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
		if bytes.HasPrefix(line, []byte("*-")) { // an empty array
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

// line returns the next line without its end. Ok is false if it is not complete.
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

// size parses a length.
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

// Fill waits for more bytes. It returns ErrNoMemory or the error of the underlying reader.
func (r *Reader) Fill() error {
	rest := len(r.buf) - r.start
	switch {
	case r.detached, rest == 0 && cap(r.buf) >= largeBuffer, cap(r.buf) == 0:
		// What is left is at most a part of the next command.
		if err := r.move(max(idleBuffer, 2*rest)); err != nil {
			return err
		}
	case len(r.buf) < cap(r.buf):
	case r.start > cap(r.buf)/2 || rest == 0:
		copy(r.buf, r.buf[r.start:])
		r.at, r.start, r.buf = r.at-r.start, 0, r.buf[:rest]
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

// move continues with another buffer.
func (r *Reader) move(size int) error {
	r.hold(-cap(r.buf)) // the new buffer replaces it
	if size >= largeBuffer && !r.memory.HasRoom(size) {
		r.hold(cap(r.buf))
		return ErrNoMemory
	}
	r.hold(size) // first, because others go on while a large buffer is allocated
	next := make([]byte, len(r.buf)-r.start, size)
	copy(next, r.buf[r.start:])
	r.args = nil // they refer to the old buffer
	if r.missing == 0 {
		r.spans = nil
	}
	r.at, r.start, r.buf, r.detached = r.at-r.start, 0, next, false
	return nil
}

func (r *Reader) hold(bytes int) {
	if bytes >= largeBuffer || bytes <= -largeBuffer {
		r.memory.Hold(bytes)
	}
}

// Close releases the buffer. It does not close the underlying reader.
func (r *Reader) Close() {
	r.hold(-cap(r.buf))
	r.buf = nil
}

// Own returns an argument that stays valid after Fill. It copies a small one. For a large one,
// the Reader gives up its buffer instead.
func (r *Reader) Own(argument []byte) []byte {
	if len(argument) >= largeBuffer && len(argument) > cap(r.buf)/2 {
		r.detached = true
		return argument
	}
	return append(make([]byte, 0, len(argument)), argument...)
}
