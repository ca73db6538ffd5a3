//go:build ci || soak

package combined

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// The rows of the table in ops/test/mistakes that did the most harm in release 0.2.0.
func TestWorstMistakes(t *testing.T) {
	t.Parallel()
	ids := []string{"a", "b", "c"}
	live := newSite(t)
	liveStore := live.text
	live.addBlocks(ids...)
	machines := live.start(ids...)
	run(machines[0], "tenant", "create", "shop")
	run(machines[0], "put", "-tenant", "shop", "order", "paid")
	stop := func() {
		for _, p := range machines {
			p.Terminate()
		}
	}
	wantHealthy := func() {
		t.Helper()
		for _, p := range machines {
			awaitOutput(p, "paid", "get", "-tenant", "shop", "-consistency", "all", "order")
			awaitOutput(p, "All is well", "status")
		}
		if out := run(machines[0], "migration", "list"); strings.Contains(out, "completed") {
			t.Fatalf("a node was replaced:\n%s", out)
		}
	}

	t.Log("All machines start on unmounted volumes.")
	stop()
	copied := newSite(t)
	emptyStore := copied.text
	if err := os.CopyFS(copied.dir, os.DirFS(live.dir)); err != nil {
		t.Fatal(err)
	}
	unmounted := &site{t: t, dir: t.TempDir(), text: live.text}
	for i, id := range ids {
		machines[i] = harness.Start(t, harness.ServingLine, unmounted.args(id, "-storage-node", id)...)
	}
	for _, p := range machines {
		harness.Eventually(t, harness.StartTimeout, p.Logged("join"))
	}
	stop()
	machines = live.start(ids...)
	wantHealthy()

	t.Log("Staging starts with copied disks, or with the live database.")
	for _, tc := range []struct{ dir, store, node, reason string }{
		{copied.dir, emptyStore, "a", "is a copy"},
		{copied.dir, liveStore, "a", "is a copy"},
		{t.TempDir(), liveStore, "a", "runs already"},
		{t.TempDir(), liveStore, "staging", "name no member"},
	} {
		staging := &site{t: t, dir: tc.dir, text: tc.store}
		staging.addBlocks(tc.node)
		wantRefusal(t, tc.reason, staging.args(tc.node, "-storage-node", tc.node)...)
	}
	wantRefusal(t, "is a copy",
		"storage", "-id", "a", "-data", copied.path("a/a"), "-listen", "127.0.0.1:0", "-join", machines[1].GRPC)

	t.Log("One machine gets the URL of an empty database.")
	machines[2].Terminate()
	mistyped := &site{t: t, dir: live.dir, text: strings.Replace(live.text, liveStore, emptyStore, 1)}
	machines[2] = mistyped.start("c")[0]
	awaitOutput(machines[2], "coordinator recover", "status")
	run(machines[0], "tenant", "create", "next")
	machines[2].Terminate()
	machines[2] = live.start("c")[0]
	wantHealthy()

	t.Log("All machines get new addresses, which is no mistake.")
	stop()
	live.text = liveStore
	live.addBlocks(ids...)
	machines = live.start(ids...)
	for _, p := range machines {
		harness.Eventually(t, harness.StartTimeout, p.Logged(`"joined"`))
	}
	wantHealthy()
}

func wantRefusal(t *testing.T, reason string, args ...string) {
	t.Helper()
	if _, said, code := harness.RunCommand(t, nil, args...); code != 1 || !strings.Contains(said, reason) {
		t.Errorf("got exit %d, want 1 and %q: %s", code, reason, said)
	}
}

func awaitOutput(p *harness.Process, want string, args ...string) {
	p.T.Helper()
	harness.Eventually(p.T, harness.StartTimeout, func() error {
		if out, said, _ := p.Command(args...); !strings.Contains(out, want) {
			return errors.New(out + said)
		}
		return nil
	})
}
