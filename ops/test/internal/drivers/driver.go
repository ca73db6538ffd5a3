// Package drivers lets tests call the clients for Python and TypeScript. Each client runs in a driver: a small program
// without any retry logic. Paths are relative to a test in ops/test/GROUP/NAME.
package drivers

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"sync"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Request is a line on a driver's standard input. A driver runs all requests concurrently, and ends with its input.
// A driver has one client for each tenant.
//
//	Op         fields                           replies
//	connect    Addresses, CA, TokenFile, Millis one; Millis is the timeout of operations, or 0 for the default
//	close                                       one
//	increment  Key, IdempotencyKey              one, with the new number as Value
//	create     Key, Value                       one; the write requires an absent key
//	keys       Key (after), Value (delimiter)   one, with the names as Value, separated by spaces
//	stat       Key                              one, with the size as Value
//	list       Key, which is the prefix         one, with the keys of an atomic listing as Value, joined by spaces
//	commit     Key, Value                       one; Value names a transaction: "if empty", "if lease" or "clear"
//	named      Key, Value, IdempotencyKey, If*  one; Value names a call with fixed arguments, such as "put"
//	watch      Key, which is the prefix         one for each change, with Key, and Value or Deleted
//	lease      Key, Millis, which is the TTL    one with the fencing token as Value, and one when the lease is lost
//	held                                        one, with Held for the client's last lease
//
// Only the blocking Python client and the TypeScript client have these, with one reply each:
//
//	get        Key                              Value and Version, which are empty for an absent key
//	put        Key, Value, IdempotencyKey, If*  Version and Duplicate
//	delete     Key
//	query      Key, which is the prefix, Value  Values, the keys whose field "status" starts with Value
//	edge       Key, which has arguments, Value  Value, the result of the call that Value names in the edge cases
//	transact   Steps, IdempotencyKey            Values, one for each step
type Request struct {
	ID        int      `json:"id"`
	Op        string   `json:"op"`
	Tenant    string   `json:"tenant"`
	Key       string   `json:"key"`
	Value     string   `json:"value"`
	Addresses []string `json:"addresses"`  // Each address is HOST:PORT.
	CA        string   `json:"ca"`         // Without a CA, the clients for Python and TypeScript use no TLS and no token.
	TokenFile string   `json:"token_file"` // The client's token function reads this file.
	Millis    int64    `json:"millis"`

	IdempotencyKey string `json:"idempotency_key,omitempty"`
	IfAbsent       bool   `json:"if_absent,omitempty"`
	IfVersion      string `json:"if_version,omitempty"`
	Steps          []Step `json:"steps,omitempty"`
}

// Step increments a key in a transaction, or reads the key if Delta is 0.
type Step struct {
	Key   string `json:"key"`
	Delta int64  `json:"delta"`
}

// Reply is a line on a driver's standard output. A reply with Error is the last one of its request.
type Reply struct {
	ID      int    `json:"id"`
	Key     string `json:"key"`
	Value   string `json:"value"`
	Deleted bool   `json:"deleted"`
	Held    bool   `json:"held"`
	Error   string `json:"error"`
	Reason  string `json:"reason"`
	Outcome string `json:"outcome"`

	Version   string   `json:"version"`
	Duplicate bool     `json:"duplicate"`
	Values    []string `json:"values"`
}

// Driver is a running driver program. It is safe for concurrent use.
type Driver struct {
	Name string

	mu      sync.Mutex
	input   *json.Encoder
	lastID  int
	waiting map[int]func(Reply) (more bool)
}

// Start starts a driver, which runs until the test ends.
func Start(t *testing.T, name string, cmd *exec.Cmd) *Driver {
	input, err := cmd.StdinPipe()
	must.Succeed(t, err)
	output, err := cmd.StdoutPipe()
	must.Succeed(t, err)
	cmd.Stderr = t.Output()
	must.Succeed(t, cmd.Start())
	d := &Driver{Name: name, input: json.NewEncoder(input), waiting: map[int]func(Reply) bool{}}
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			var r Reply
			if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
				t.Errorf("the driver for %s printed %q: %v", name, lines.Text(), err)
			}
			d.mu.Lock()
			if receive := d.waiting[r.ID]; receive != nil && !receive(r) {
				delete(d.waiting, r.ID)
			}
			d.mu.Unlock()
		}
		if t.Context().Err() == nil {
			t.Errorf("the driver for %s has ended", name)
		}
	})
	t.Cleanup(func() {
		cmd.Process.Kill()
		reading.Wait()
		cmd.Wait()
	})
	return d
}

// Send sends a request, and passes its replies to receive, which must not block.
func (d *Driver) Send(r Request, receive func(Reply) (more bool)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastID++
	r.ID = d.lastID
	d.waiting[d.lastID] = receive
	if err := d.input.Encode(r); err != nil {
		receive(Reply{Error: err.Error()})
	}
}

// Call sends a request, and returns its first reply. If ctx ends before, the reply has that error.
func (d *Driver) Call(ctx context.Context, r Request) Reply {
	replies := make(chan Reply, 1)
	d.Send(r, func(reply Reply) (more bool) {
		replies <- reply
		return false
	})
	select {
	case reply := <-replies:
		return reply
	case <-ctx.Done():
		return Reply{Error: "no reply: " + ctx.Err().Error()}
	}
}

// Err returns the error of a failed request, or nil.
func (r Reply) Err() error {
	if r.Error == "" {
		return nil
	}
	return fmt.Errorf("%s (reason %q, outcome %q)", r.Error, r.Reason, r.Outcome)
}

// Rejected reports whether an operation certainly had no effect, for the given reason.
func (r Reply) Rejected(reason string) bool {
	return r.Reason == reason && r.Outcome == "not_applied"
}
