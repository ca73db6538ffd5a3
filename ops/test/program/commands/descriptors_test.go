//go:build ci || soak

package commands

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"golang.org/x/net/http2"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// connect opens idle HTTP/2 connections. The server may close some of them.
func connect(t *testing.T, address string, count int) (disconnect func()) {
	t.Helper()
	var all []net.Conn
	for range count {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, conn)
		_, _ = conn.Write([]byte(http2.ClientPreface + "\x00\x00\x00\x04\x00\x00\x00\x00\x00")) // fails if it is closed
	}
	return func() {
		for _, conn := range all {
			conn.Close()
		}
	}
}

// However many clients connect, a process keeps descriptors for its stores and for
// health checks.
func TestClientsCannotTakeAllDescriptors(t *testing.T) {
	limited := func(args ...string) []string {
		return append([]string{"-c", `ulimit -n 256 && exec "$0" "$@"`, harness.Program()}, args...)
	}
	warned := make(map[*harness.Process]bool)
	up := func(p *harness.Process, line string) bool {
		warned[p] = warned[p] || strings.Contains(line, "fewer connections are accepted than configured")
		return harness.ServingLine(p, line)
	}
	dev := harness.StartProgram(t, "/bin/sh", up,
		limited("-dev", "-log-format", "json", "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0")...)
	node := harness.StartProgram(t, "/bin/sh", up, limited("storage", "-id", "n1", "-data", t.TempDir(),
		"-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0")...)
	for name, p := range map[string]*harness.Process{"coordinator": dev, "storage node": node} {
		if !warned[p] {
			t.Errorf("%s: no warning", name)
		}
		for _, address := range []string{p.GRPC, p.Ops} {
			disconnect := connect(t, address, 400)
			if code, body := harness.HTTPGet(t, "http://"+p.Ops+"/health/live"); code != 200 {
				t.Errorf("%s: live: %d %s", name, code, body)
			}
			disconnect()
		}
	}
	if share := fmt.Sprintf(`"connections":%d,`, 256/2/3); !strings.Contains(dev.Output(), share) {
		t.Errorf("the three protocols do not share half of the descriptors: the log lacks %s", share)
	}
	if _, errs, code := dev.Command("put", "k", "v"); code != 0 {
		t.Errorf("after the clients have left: %s", errs)
	}
}

// Connections that arrive all at once do not take the descriptors even for a moment. A storage
// node would end if it could not create a file just then.
func TestBurstOfConnectionsLeavesDescriptors(t *testing.T) {
	node := harness.StartProgram(t, "/bin/sh", harness.ServingLine, "-c", `ulimit -n 64 && GOMAXPROCS=1 exec "$0" "$@"`,
		harness.Program(), "storage", "-id", "n1", "-data", t.TempDir(), "-listen", "127.0.0.1:0")
	node.Pause()
	defer connect(t, node.GRPC, 100)()
	last, err := net.Dial("tcp", node.GRPC)
	must.Succeed(t, err)
	defer last.Close()
	node.Resume()
	_, _ = last.Read(make([]byte, 1)) // returns when the node has reached the last connection
	node.Kill()
	if strings.Contains(node.Output(), "too many open files") {
		t.Error("the node ran out of descriptors")
	}
}
