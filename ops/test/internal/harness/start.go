package harness

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// StartDev starts dev mode on free ports.
func StartDev(t *testing.T, args ...string) *Process {
	t.Helper()
	return StartDevProgram(t, Program(), args...)
}

func StartDevProgram(t *testing.T, program string, args ...string) *Process {
	t.Helper()
	return StartProgram(t, program, func(p *Process, line string) bool {
		switch word, rest, _ := strings.Cut(line, " "); word {
		case "grpc":
			p.GRPC = rest
		case "ops":
			p.Ops = strings.TrimPrefix(rest, "http://")
		case "data":
			p.Dir = rest
		}
		return p.Dir != ""
	}, append([]string{"-dev", "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0"}, args...)...)
}

// ServingLine reads the addresses from the log line of a process that serves.
func ServingLine(p *Process, line string) bool {
	var entry struct {
		Message string `json:"@message"`
		GRPC    string `json:"grpc"`
		Ops     string `json:"ops"`
		Redis   string `json:"redis"`
		HTTP    string `json:"http"`
	}
	if json.Unmarshal([]byte(line), &entry) != nil || entry.Message != "serving" {
		return false
	}
	p.GRPC = entry.GRPC
	p.Ops = entry.Ops
	p.Redis = entry.Redis
	p.HTTP = entry.HTTP
	return true
}

// StartStorage starts a storage node with its data in dir.
func StartStorage(t *testing.T, id, dir string, args ...string) *Process {
	t.Helper()
	p := Start(t, ServingLine, append([]string{
		"storage", "-id", id, "-data", dir, "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0",
	}, args...)...)
	p.Dir = dir
	return p
}

// StartConfigured starts a coordinator with embedded
// stores in dir and the additional configuration extra.
func StartConfigured(t *testing.T, id, dir, extra string) *Process {
	t.Helper()
	return StartConfiguredAt(t, id, dir, "127.0.0.1:0", extra)
}

// StartConfiguredAt is like StartConfigured, with an address and more settings of the server block.
func StartConfiguredAt(t *testing.T, id, dir, listen, extra string, server ...string) *Process {
	t.Helper()
	return Start(t, ServingLine, "-config", Configuration(t, id, dir, listen, extra, server...))
}

// Configuration writes a configuration file.
func Configuration(t *testing.T, id, dir, listen, extra string, server ...string) string {
	t.Helper()
	if !strings.Contains(extra, "idempotency ") {
		extra += "\nidempotency \"badger\" {}\n"
	}
	text := fmt.Sprintf(`
node_id  = %q
data_dir = %q
server {
  listen = %q
%s
}
metrics { listen = "127.0.0.1:0" }
metadata "sqlite" { path = %q }
%s`, id, filepath.Join(dir, id), listen, strings.Join(server, ""), filepath.Join(dir, "metadata.db"), extra)
	return writeFile(t, "coordinator.hcl", text)
}

// StartFromText starts a coordinator with this configuration.
func StartFromText(t *testing.T, text string) *Process {
	t.Helper()
	return Start(t, ServingLine, "-config", writeFile(t, "coordinator.hcl", text))
}

// QuickMaintenance makes coordinators clean up immediately.
const QuickMaintenance = `
maintenance {
  cleanup_delay   = "1s"
  repair_interval = "2s"
}
`

// QuickTimeouts makes coordinators wait only a second for replicas.
const QuickTimeouts = "consistency {\n read_timeout = \"1s\"\n write_timeout = \"1s\"\n}\n"

// QuickRing makes coordinators poll the ring every second.
const QuickRing = "hash_ring {\n update_interval = \"1s\"\n}"

// AwaitServing waits until the process serves, and reads its addresses.
func (p *Process) AwaitServing() {
	p.T.Helper()
	Eventually(p.T, StartTimeout, func() error {
		for line := range strings.Lines(p.Output()) {
			if ServingLine(p, line) {
				return nil
			}
		}
		return fmt.Errorf("%v does not serve", p.Cmd.Args)
	})
}
