package cli_test

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestInit_ReplaceLeavesTheDataOfARunningNode(t *testing.T) {
	found(t, "127.0.0.2", "127.0.0.3")
	const dir = "hosts/127.0.0.2/data/storage-1"
	must.Succeed(t, os.MkdirAll(dir, 0o700))
	file := must.Value(os.Create(dir + "/LOCK"))(t)
	// Unlike the lock that a node takes, this kind also holds against its own process.
	must.Succeed(t, unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}))
	expectNoChange(t, cli.ExitFailed, "storage-1 still runs", "127.0.0.2", "127.0.0.4")

	must.Succeed(t, file.Close())
	expectReplace(t, cli.ExitDone, "moved hosts/127.0.0.2", "127.0.0.2", "127.0.0.4")
}
