//go:build ci || soak

package commands

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestStalledLogFailsOnlyRequestsThatShowDataToAnAdministrator(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t, "-log-level", "debug")
	p.Run("tenant", "set", "default", "-audit=true")
	p.StallLog(func() {
		p.Run("put", "cart", "apples")
		p.Run("tenant", "create", "shop")
		p.Expect(0, "apples", "get", "cart")

		_, err := p.Dial().Explain(t.Context(), &pb.ExplainRequest{TenantId: "default", Key: "cart"})
		if err == nil || !strings.Contains(err.Error(), "audit log") {
			t.Errorf("explain: got %v, want an error that names the audit log", err)
		}
	})

	p.Run("explain", "cart")
	if code := p.Terminate(); code != 0 {
		t.Errorf("the exit code is %d", code)
	}
	for _, text := range []string{`"key":"cart","version"`, "operation=CreateTenant target=shop", "draining"} {
		must.Succeed(t, p.Logged(text)())
	}
}

func TestSignalEndsAServerWithAStalledLog(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) *harness.Process{
		"coordinator":  func(t *testing.T) *harness.Process { return harness.StartDev(t) },
		"storage node": func(t *testing.T) *harness.Process { return harness.StartStorage(t, "n1", t.TempDir()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := start(t)
			p.StallLog(func() {
				must.Succeed(t, p.Cmd.Process.Signal(syscall.SIGTERM))
				harness.Eventually(t, 2*harness.StartTimeout, func() error {
					if err := p.Cmd.Process.Signal(syscall.Signal(0)); !errors.Is(err, os.ErrProcessDone) {
						return errors.New("the process still runs")
					}
					return nil
				})
			})
		})
	}
}

func TestFailedServerEndsAlthoughNobodyReadsItsError(t *testing.T) {
	t.Parallel()
	read, write, err := os.Pipe()
	must.Succeed(t, err)
	defer read.Close()
	defer write.Close()
	pipe := int(write.Fd())
	must.Succeed(t, syscall.SetNonblock(pipe, true))
	for err == nil {
		_, err = syscall.Write(pipe, []byte("\n"))
	}
	must.Succeed(t, syscall.SetNonblock(pipe, false))

	cmd := exec.Command(harness.Program(), "-config", "missing.hcl")
	cmd.Stderr = write
	limited(t, cmd)
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("got %v, want the exit code 1", err)
	}
}
