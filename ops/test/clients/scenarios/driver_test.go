//go:build ci || soak

package scenarios

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"sync"
	"testing"
)

// request is a line on a driver's standard input. A driver runs all requests concurrently, and ends with its input.
// A driver has one client for each tenant.
//
//	Op         fields                           replies
//	connect    Addresses, CA, TokenFile, Millis one; Millis is the timeout of operations
//	close                                       one
//	increment  Key                              one, with the new number as Value
//	create     Key, Value                       one; the write requires an absent key
//	keys       Key (after), Value (delimiter)   one, with the names as Value, separated by spaces
//	stat       Key                              one, with the size as Value
//	list       Key, which is the prefix         one, with the keys of an atomic listing as Value, joined by spaces
//	commit     Key, Value                       one; Value names a transaction: "if empty", "if lease" or "clear"
//	watch      Key, which is the prefix         one for each change, with Key, and Value or Deleted
//	lease      Key, Millis, which is the TTL    one with the fencing token as Value, and one when the lease is lost
//	held                                        one, with Held for the client's last lease
type request struct {
	ID        int      `json:"id"`
	Op        string   `json:"op"`
	Tenant    string   `json:"tenant"`
	Key       string   `json:"key"`
	Value     string   `json:"value"`
	Addresses []string `json:"addresses"` // Each address is HOST:PORT.
	CA        string   `json:"ca"`
	TokenFile string   `json:"token_file"` // The client's token function reads this file.
	Millis    int64    `json:"millis"`
}

// reply is a line on a driver's standard output. A reply with Error is the last one of its request.
type reply struct {
	ID      int    `json:"id"`
	Key     string `json:"key"`
	Value   string `json:"value"`
	Deleted bool   `json:"deleted"`
	Held    bool   `json:"held"`
	Error   string `json:"error"`
	Reason  string `json:"reason"`
	Outcome string `json:"outcome"`
}

// driver is a running driver program.
type driver struct {
	language

	mu      sync.Mutex
	input   *json.Encoder
	lastID  int
	waiting map[int]func(reply) (more bool)
}

func startDriver(t *testing.T, l language, cmd *exec.Cmd) *driver {
	input, err := cmd.StdinPipe()
	must(t, err)
	output, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	d := &driver{language: l, input: json.NewEncoder(input), waiting: map[int]func(reply) bool{}}
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			var r reply
			if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
				t.Errorf("the driver for %s printed %q: %v", l.name, lines.Text(), err)
			}
			d.mu.Lock()
			if receive := d.waiting[r.ID]; receive != nil && !receive(r) {
				delete(d.waiting, r.ID)
			}
			d.mu.Unlock()
		}
		if t.Context().Err() == nil {
			t.Errorf("the driver for %s has ended", l.name)
		}
	})
	t.Cleanup(func() {
		cmd.Process.Kill()
		reading.Wait()
		cmd.Wait()
	})
	return d
}

// send sends a request, and passes its replies to receive, which must not block.
func (d *driver) send(r request, receive func(reply) (more bool)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastID++
	r.ID, d.waiting[d.lastID] = d.lastID, receive
	if err := d.input.Encode(r); err != nil {
		receive(reply{Error: err.Error()})
	}
}
