package resp

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// room is a memory with a limit.
type room struct{ left int }

func (r *room) HasRoom(bytes int) bool { return bytes <= r.left }
func (r *room) Hold(bytes int)         { r.left -= bytes }

// commandsOf returns the commands in a stream, each as its quoted arguments, and the error
// that has ended it.
func commandsOf(from io.Reader) (commands []string, err error) {
	r := Reader{from: from, memory: &room{left: 1 << 30}}
	defer r.Close()
	for {
		args, more, err := r.Next()
		switch {
		case err != nil:
			return commands, err
		case !more:
			commands = append(commands, fmt.Sprintf("%q", args))
			continue
		}
		if err := r.Fill(); err != nil {
			return commands, err
		}
	}
}

func TestReader(t *testing.T) {
	long := strings.Repeat("x", 100_000)
	for name, c := range map[string]struct{ in, want, err string }{
		"array":           {"*2\r\n$3\r\nGET\r\n$1\r\na\r\n", `["GET" "a"]`, "EOF"},
		"two":             {"*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nQUIT\r\n", `["PING"] ["QUIT"]`, "EOF"},
		"binary":          {"*1\r\n$4\r\n\r\n\x00$\r\n", `["\r\n\x00$"]`, "EOF"},
		"empty argument":  {"*2\r\n$1\r\na\r\n$0\r\n\r\n", `["a" ""]`, "EOF"},
		"line":            {"PING  me\r\nQUIT\n", `["PING" "me"] ["QUIT"]`, "EOF"},
		"empty":           {"*0\r\n\r\n*-1\r\n", `[] [] []`, "EOF"},
		"large":           {"*1\r\n$100000\r\n" + long + "\r\n", `["` + long + `"]`, "EOF"},
		"cut off":         {"*2\r\n$3\r\nGET\r\n$1\r\n", "", "EOF"},
		"no length":       {"*x\r\n", "", "invalid multibulk length: not a number"},
		"many":            {"*9999999\r\n", "", "invalid multibulk length: the command is too large"},
		"negative length": {"*1\r\n$-1\r\n", "", "invalid bulk length: not a number"},
		"huge length":     {"*1\r\n$4000000000\r\n", "", "invalid bulk length: the command is too large"},
		"no bulk string":  {"*1\r\n:1\r\n", "", "expected '$', got \":\""},
		"longer":          {"*1\r\n$1\r\nabc\r\n", "", "a bulk string is longer than stated"},
		"long line":       {long, "", "too big inline request"},
	} {
		commands, err := commandsOf(strings.NewReader(c.in))
		if got := strings.Join(commands, " "); got != c.want || err.Error() != c.err {
			t.Errorf("%s: got %.200q, error %q, want %.200q, %q", name, got, err, c.want, c.err)
		}
	}
}

// TestReaderTrustsNoLength sends only the length of a large value.
func TestReaderTrustsNoLength(t *testing.T) {
	r := Reader{from: strings.NewReader("*1\r\n$10000000\r\nabc"), memory: &room{}}
	for {
		if _, _, err := r.Next(); err != nil {
			t.Fatal(err)
		}
		if err := r.Fill(); err != nil {
			break
		}
	}
	if cap(r.buf) > idleBuffer {
		t.Errorf("the buffer has %d bytes", cap(r.buf))
	}
}

func TestReaderMemory(t *testing.T) {
	memory := &room{left: 300_000}
	r := Reader{
		from:   io.MultiReader(strings.NewReader("*1\r\n$1000000\r\n"), bytes.NewReader(make([]byte, 1_000_000))),
		memory: memory,
	}
	var err error
	for err == nil {
		if _, _, err = r.Next(); err == nil {
			err = r.Fill()
		}
	}
	if !errors.Is(err, ErrNoMemory) {
		t.Errorf("error %v", err)
	}
	r.Close()
	if memory.left != 300_000 {
		t.Errorf("%d bytes are still counted", 300_000-memory.left)
	}
}

// FuzzReader checks that the commands do not depend on how the bytes arrive.
func FuzzReader(f *testing.F) {
	f.Add([]byte("*2\r\n$3\r\nGET\r\n$1\r\na\r\nPING\r\n*1\r\n$0\r\n\r\n"))
	f.Add([]byte("*1\r\n$-1\r\n"))
	f.Fuzz(func(t *testing.T, in []byte) {
		together, err := commandsOf(bytes.NewReader(in))
		slowly, slowErr := commandsOf(iotest.OneByteReader(bytes.NewReader(in)))
		if fmt.Sprint(together, err) != fmt.Sprint(slowly, slowErr) {
			t.Errorf("at once: %s, %v; byte by byte: %s, %v", together, err, slowly, slowErr)
		}
	})
}

// arrivals is input that arrives in parts, of which a read never gets two.
type arrivals []*strings.Reader

func (a *arrivals) Read(b []byte) (int, error) {
	if (*a)[0].Len() == 0 {
		*a = (*a)[1:]
	}
	return (*a)[0].Read(b)
}

type unlimited struct{}

func (unlimited) HasRoom(int) bool { return true }
func (unlimited) Hold(int)         {}

func TestRepeatedPipelineComesToFitOneRead(t *testing.T) {
	const commands, pipelines = 64, 10
	var input arrivals
	for range pipelines {
		input = append(input, strings.NewReader(strings.Repeat("SET key "+strings.Repeat("v", 100)+"\r\n", commands)))
	}

	r := NewReader(&input, unlimited{})
	reads := 0
	for parsed := 0; parsed < commands*pipelines; {
		_, more, err := r.Next()
		if more {
			reads++
			err = r.Fill()
		} else {
			parsed++
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if reads > pipelines+3 {
		t.Errorf("%d pipelines have needed %d reads", pipelines, reads)
	}
}
