package goclient

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/rpc/client"
)

// The proxy of the environment is not used. A process reads it once, so the test
// runs in a process of its own.
func TestNoProxy(t *testing.T) {
	const proxy = "HTTPS_PROXY=http://127.0.0.1:9" // nothing listens there
	if os.Getenv("HTTPS_PROXY") != strings.TrimPrefix(proxy, "HTTPS_PROXY=") {
		cmd := exec.Command(os.Args[0], "-test.run=^TestNoProxy$")
		cmd.Env = append(os.Environ(), proxy)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	address, _ := serve(t, newEngine(t), "", nil)
	// No proxy is ever used for localhost, but in capitals it is a name like any other.
	c := dial(t, strings.Replace(address, "127.0.0.1", "LOCALHOST", 1), client.Options{MaxAttempts: 1})
	if err := c.Put(testContext(t), "k", nil); err != nil {
		t.Error(err)
	}
}
