//go:build soak

package upgrade

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var (
	oldProgram = flag.String("upgrade.old", "", "the old program; default: this tree's")
	successor  = flag.Bool("upgrade.next", false, "upgrade to a successor of this tree with one more cluster version; implied without -upgrade.old")
	operations = flag.Int64("upgrade.operations", 100_000, "the least number of operations")
	seed       = flag.Uint64("upgrade.seed", 0, "chooses the order of restarts; default: random")
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// processes is the size of the cluster: two coordinators, and then three storage nodes.
const processes = 5

// TestUpgrade replaces every process in a random order, goes back, replaces them again, and
// finishes the upgrade. No operation fails, and the history is linearizable. After the finish,
// ordered listings have the keys that any mix of builds has stored, and a backup is one moment.
func TestUpgrade(t *testing.T) {
	from, to := *oldProgram, harness.Program()
	if from == "" || *successor {
		to = buildSuccessor(t)
	}
	if from == "" {
		from = harness.Program()
	}
	if *seed == 0 {
		*seed = rand.Uint64()
	}
	t.Logf("seed %d", *seed)
	order := rand.New(rand.NewPCG(*seed, 0))

	d := deploy(t, from)
	before := d.status().GetClusterVersion()
	store(t, d.Coordinators[0])
	l := startLoad(t, d.Coordinators)
	l.addListed()
	share := *operations/(4*processes) + 1
	roll := func(what, program string, after func(replaced int)) {
		for n, i := range order.Perm(processes) {
			d.replace(i, program)
			after(n + 1)
			l.addListed()
			l.await(share)
		}
		t.Logf("%s: %d operations so far", what, l.done.Load())
	}
	// A finish in a mixed cluster must change nothing, or the rollback would fail.
	rejected := func(replaced int) {
		if s := d.status(); replaced < processes && s.GetTargetClusterVersion() > before {
			if _, stderr, code := d.Coordinators[replaced%2].Command("upgrade", "finish"); code == 0 || !strings.Contains(stderr, "supports only") {
				t.Fatalf("finish with %d replaced processes: exit code %d: %s", replaced, code, stderr)
			}
		}
	}
	roll("upgraded", to, rejected)
	roll("rolled back", from, rejected)
	roll("upgraded again", to, rejected)

	target := d.status().GetTargetClusterVersion()
	if to != harness.Program() && target <= before {
		t.Fatalf("the successor supports cluster version %d, and the cluster has %d", target, before)
	}
	if target > before {
		d.finishDespite(from)
	}
	d.finish(d.Coordinators[1]) // there is nothing left to do
	if now := d.status().GetClusterVersion(); now != target {
		t.Fatalf("the cluster has version %d, want %d", now, target)
	}
	finished := time.Now()
	l.checkListings()
	t.Logf("ordered listings work %v after the finish", time.Since(finished).Round(time.Millisecond))
	roll("restarted", to, func(int) { l.checkListings() })
	if target > before {
		for _, i := range []int{1, processes - 1} {
			d.stop(i)
			d.wantRefusal(i, from)
			d.start(i, to)
		}
		l.await(1)
	}
	checkStored(t, l.client, false)
	checkStored(t, l.client, true)
	l.checkBackup(d.Coordinators[1])
	l.history.Check(t)
	if !t.Failed() {
		t.Logf("%d operations, none failed; cluster version %d, then %d", l.done.Load(), before, target)
	}
}

// deployment is a production cluster whose processes can be replaced.
type deployment struct {
	*harness.Pair
	stores *harness.Production
	dirs   [processes]string
}

func deploy(t *testing.T, program string) *deployment {
	d := &deployment{stores: harness.StartProduction(t), Pair: &harness.Pair{
		T: t, Coordinators: make([]*harness.Process, 2), Storage: make([]*harness.Process, processes-2),
	}}
	for i := range processes {
		d.dirs[i] = t.TempDir()
		*d.process(i) = harness.StartProgram(t, program, harness.ServingLine, d.arguments(i, "127.0.0.1:0")...)
	}
	d.awaitHealth()
	d.Prepare()
	return d
}

func (d *deployment) process(i int) **harness.Process {
	if i < len(d.Coordinators) {
		return &d.Coordinators[i]
	}
	return &d.Storage[i-len(d.Coordinators)]
}

func (d *deployment) arguments(i int, listen string) []string {
	if i >= len(d.Coordinators) {
		return []string{"storage", "-id", fmt.Sprint("storage-", i-1), "-data", d.dirs[i], "-listen", listen, "-ops-listen", "127.0.0.1:0",
			"-sync=false", "-join", d.Coordinators[0].GRPC}
	}
	return d.configure(fmt.Sprint("coordinator-", i+1), listen)
}

// configure returns the arguments of a coordinator.
func (d *deployment) configure(id, listen string) []string {
	file := filepath.Join(d.T.TempDir(), "coordinator.hcl")
	must(d.T, os.WriteFile(file, []byte(d.stores.Config(id, listen, d.stores.RedisBlock(), "")), 0o600))
	return []string{"-config", file}
}

func (d *deployment) replace(i int, program string) {
	d.stop(i)
	d.start(i, program)
}

func (d *deployment) stop(i int) {
	if p := *d.process(i); p.Terminate() != 0 {
		d.T.Fatalf("%v has failed:\n%s", p.Cmd.Args, p.Output())
	}
}

func (d *deployment) start(i int, program string) {
	p := d.process(i)
	*p = harness.StartProgram(d.T, program, harness.ServingLine, d.arguments(i, (*p).GRPC)...)
	d.awaitHealth()
}

// finish repeats the command until it succeeds.
func (d *deployment) finish(through *harness.Process) {
	harness.Eventually(d.T, time.Minute, func() error {
		stdout, stderr, code := through.Command("upgrade", "finish")
		if code != 0 {
			harness.Pause(d.T.Context(), time.Second)
			return errors.New(stderr)
		}
		d.T.Log(strings.TrimSpace(stdout))
		return nil
	})
}

// finishDespite finishes while a further coordinator with an old program is paused. That one
// must exit when it continues.
func (d *deployment) finishDespite(program string) {
	old := harness.StartProgram(d.T, program, harness.ServingLine, d.configure("paused", "127.0.0.1:0")...)
	harness.Eventually(d.T, harness.StartTimeout, func() error {
		if s := d.status(); len(s.GetProcesses()) == processes {
			return fmt.Errorf("the old coordinator is not listed: %v", s)
		}
		return nil
	})
	old.Pause()
	d.finish(d.Coordinators[0])
	old.Resume()
	select {
	case <-old.Done:
	case <-time.After(time.Minute):
		d.T.Fatal("the old coordinator still runs")
	}
	if old.Err == nil || !strings.Contains(old.Output(), "unsupported cluster version") {
		d.T.Fatalf("the old coordinator has ended with %v", old.Err)
	}
}

// wantRefusal checks that a program does not start in the place of a stopped process.
func (d *deployment) wantRefusal(i int, program string) {
	ctx, cancel := context.WithTimeout(d.T.Context(), harness.StartTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, d.arguments(i, "127.0.0.1:0")...).CombinedOutput()
	if err == nil || ctx.Err() != nil || !strings.Contains(string(out), "cluster version") {
		d.T.Fatalf("the old build after the finish: %v\n%s", err, out)
	}
	d.T.Logf("the old build says: %s", strings.TrimSpace(string(out)))
}

// awaitHealth waits until both coordinators know each other, and reach all storage nodes.
func (d *deployment) awaitHealth() {
	for _, c := range d.Coordinators {
		client := c.Dial()
		harness.Eventually(d.T, harness.StartTimeout, func() error {
			s, err := client.GetUpgradeStatus(d.T.Context(), &pb.GetUpgradeStatusRequest{})
			if err == nil && (len(s.GetProcesses()) != processes || strings.Contains(s.String(), "unavailable")) {
				err = fmt.Errorf("the cluster is not healthy: %v", s)
			}
			return err
		})
	}
}

func (d *deployment) status() *pb.GetUpgradeStatusResponse {
	s, err := d.Coordinators[0].Dial().GetUpgradeStatus(d.T.Context(), &pb.GetUpgradeStatusRequest{})
	must(d.T, err)
	return s
}
