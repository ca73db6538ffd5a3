//go:build soak

package commands

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// One of two coordinators responds to its clients, but reaches no storage node.
func TestClientLeavesCutOffCoordinator(t *testing.T) {
	for name, fault := range map[string]func(l *harness.Link, during func()){
		"silent":  (*harness.Link).Silence,
		"refused": func(l *harness.Link, during func()) { l.Cut(); during() },
	} {
		t.Run(name, func(t *testing.T) {
			shape := separate(2, harness.QuickRing)
			shape.Join = true
			p := harness.NewCluster(t, shape)
			first := p.Coordinators[0].Start()
			var links [3]*harness.Link
			for i, node := range p.Nodes {
				links[i] = node.AddLink()
				links[i].Only(func(client net.Addr) bool { return connectsFrom(first.Process, client) })
			}
			p.Start()
			clientContinues(t, p, func(during func()) {
				fault(links[0], func() {
					fault(links[1], func() {
						fault(links[2], func() {
							during()
							if _, err := harness.Read(t, p.Coordinators[0].Dial(), "warm", "one"); err == nil {
								t.Error("the first coordinator is not cut off")
							}
						})
					})
				})
			})
		})
	}
}

// connectsFrom reports whether a process has a TCP socket with the port of an address.
func connectsFrom(p *harness.Process, address net.Addr) bool {
	const local, inode = 1, 9                  // columns
	sockets, _ := os.ReadFile("/proc/net/tcp") // the test notices if nothing is cut off
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.Cmd.Process.Pid))
	for line := range strings.Lines(string(sockets)) {
		columns := strings.Fields(line)
		if strings.HasSuffix(columns[local], fmt.Sprintf(":%04X", address.(*net.TCPAddr).Port)) &&
			slices.ContainsFunc(descriptors, func(name string) bool {
				target, _ := os.Readlink(name) // it may have been closed
				return target == "socket:["+columns[inode]+"]"
			}) {
			return true
		}
	}
	return false
}
