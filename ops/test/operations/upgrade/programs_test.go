//go:build soak

package upgrade

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var (
	oldProgram = flag.String("upgrade.old", "", "the old program; default: this tree's")
	oldTree    = flag.String("upgrade.tree", thisTree, "the source tree whose clients the applications begin with")
	successor  = flag.Bool("upgrade.next", false,
		"upgrade to a successor of this tree with one more cluster version; implied without -upgrade.old")
	operations = flag.Int64("upgrade.operations", 100_000, "the least number of operations")
	seed       = flag.Uint64("upgrade.seed", 0, "chooses the order of restarts; default: random")
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// processes is the size of the cluster: two coordinators, and then three storage nodes.
const processes = 5

const workers = 12

// TestUpgrade replaces every process in a random order, goes back, replaces them again, and
// finishes the upgrade. No operation fails, and the history is linearizable. At the end,
// ordered listings have the keys that any mix of builds has stored, and a backup is one moment.
// Queries by an index are right throughout, and a unique index admits no duplicate, also while they are rebuilt.
// Applications use the old clients until just before the finish.
// A watch over all tenants outlasts the rollback, and misses nothing.
func TestUpgrade(t *testing.T) {
	from := *oldProgram
	to := harness.Program()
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

	c := harness.StartCluster(t, harness.Shape{
		Coordinators: 2, Nodes: 3, Join: true, Idempotency: "redis", Pool: 2, NoTLS: true, NoTokens: true,
		Config: harness.QuickTimeouts, HTTP: true, Program: from,
	})
	members := slices.Concat(c.Coordinators, c.Nodes)
	awaitHealth(c)
	before := status(c).GetClusterVersion()
	store(t, c.Endpoint)
	storeDocuments(c.Endpoint)
	storeUsers(c.Endpoint, from)
	// Every retry must take effect once, whichever build has recorded the first attempt.
	l := harness.NewLoad(t)
	all := c.All().Client(client.Options{IdempotentWrites: true})
	registers := slices.Repeat([]harness.Step{l.Registers(all, 500)}, 8)
	emails := &contest{t: t, client: all}
	others := []harness.Step{
		l.Increments(all), l.AutomaticIncrements(all), l.Transfers(all, 200), queries(t, all), emails.compete,
	}
	l.Run(workers, 0, append(registers, others...)...)
	applications := startApplications(c, l)
	listed := &listing{t: t, client: all}
	listed.add()
	copied := &feed{t: t, client: all, written: map[string]bool{}}
	share := *operations/(4*processes*workers) + 1
	roll := func(what, program string, after func(replaced int)) {
		for n, i := range order.Perm(processes) {
			members[i].Stop()
			start(c, members[i], program)
			after(n + 1)
			listed.add()
			copied.change()
			l.Await(share, 10*time.Minute)
		}
		t.Logf("%s: %d operations so far", what, l.Done.Load())
	}
	// A finish in a mixed cluster must change nothing, or the rollback would fail.
	rejected := func(replaced int) {
		if s := status(c); replaced < processes && s.GetTargetClusterVersion() > before {
			_, stderr, code := c.Coordinators[replaced%2].Command("upgrade", "finish")
			if code == 0 || !strings.Contains(stderr, "supports only") {
				t.Fatalf("finish with %d replaced processes: exit code %d: %s", replaced, code, stderr)
			}
		}
	}
	roll("upgraded", to, rejected)
	copied.follow()
	roll("rolled back", from, rejected)
	roll("upgraded again", to, rejected)

	target := status(c).GetTargetClusterVersion()
	if to != harness.Program() && target <= before {
		t.Fatalf("the successor supports cluster version %d, and the cluster has %d", target, before)
	}
	for _, a := range applications {
		a.upgrade()
	}
	l.Await(share, 10*time.Minute)
	if target > before {
		finishDespite(c)
	}
	finish(c, c.Coordinators[1]) // there is nothing left to do
	if now := status(c).GetClusterVersion(); now != target {
		t.Fatalf("the cluster has version %d, want %d", now, target)
	}
	awaitRebuild(c, l)
	listed.check()
	c.Coordinators[0].Run(strings.Fields(createElementsIndex)...)
	checkAfterFinish(t, all)
	roll("restarted", to, func(int) {
		listed.check()
		checkAfterFinish(t, all)
	})
	if target > before {
		for _, m := range []*harness.Member{c.Coordinators[1], c.Nodes[2]} {
			m.Stop()
			wantRefusal(c, m, from)
			start(c, m, to)
		}
		l.Await(1, 10*time.Minute)
	}
	copied.check()
	checkStored(t, all, false)
	checkStored(t, all, true)
	checkBackup(t, l, c.Coordinators[1])
	l.Check(all)
	emails.check(c.Endpoint)
	if !t.Failed() {
		t.Logf("%d operations, none failed; cluster version %d, then %d", l.Done.Load(), before, target)
	}
}

// TestUpgradeOfCombinedProcesses rolls deploy.md's cluster forward and back.
func TestUpgradeOfCombinedProcesses(t *testing.T) {
	from := cmp.Or(*oldProgram, harness.Program())
	to := harness.Program()
	c := harness.StartCluster(t, harness.Shape{Program: from})
	storeDocuments(c.Endpoint)
	l := harness.NewLoad(t)
	all := c.All().Client(client.Options{IdempotentWrites: true})
	steps := []harness.Step{l.Registers(all, 500), l.Increments(all), l.Transfers(all, 200), queries(t, all)}
	l.Run(workers, 10*time.Millisecond, steps...)
	members := slices.Clone(c.Nodes)
	for _, program := range []string{to, from} {
		for _, m := range members {
			m.Stop()
			m.Launcher = []string{program}
			m.Start()
			l.Await(200, time.Minute)
			harness.Eventually(t, time.Minute, func() error {
				if s := status(c); len(s.GetProcesses()) != 2*len(members) {
					return fmt.Errorf("not every coordinator has an id of its own: %v", s)
				}
				return nil
			})
		}
		members = append(members[1:], members[0])
	}
	l.Check(all)
}

func start(c *harness.Cluster, m *harness.Member, program string) {
	m.Launcher = []string{program}
	m.Start()
	awaitHealth(c)
}

// finish repeats the command until it succeeds.
func finish(c *harness.Cluster, through *harness.Member) {
	harness.Eventually(c.T, time.Minute, func() error {
		stdout, stderr, code := through.Command("upgrade", "finish")
		if code != 0 {
			harness.Pause(c.T.Context(), time.Second)
			return errors.New(stderr)
		}
		c.T.Log(strings.TrimSpace(stdout))
		return nil
	})
}

// finishDespite finishes while a further coordinator with the old program is paused. That one
// must exit when it continues.
func finishDespite(c *harness.Cluster) {
	old := c.Apart().AddCoordinator("paused").Start()
	harness.Eventually(c.T, harness.StartTimeout, func() error {
		if s := status(c); len(s.GetProcesses()) == processes {
			return fmt.Errorf("the old coordinator is not listed: %v", s)
		}
		return nil
	})
	old.Pause()
	finish(c, c.Coordinators[0])
	old.Resume()
	select {
	case <-old.Done:
	case <-time.After(time.Minute):
		c.T.Fatal("the old coordinator still runs")
	}
	if old.Err == nil || !strings.Contains(old.Output(), "unsupported cluster version") {
		c.T.Fatalf("the old coordinator has ended with %v", old.Err)
	}
}

// wantRefusal checks that a program does not start in the place of a stopped process.
func wantRefusal(c *harness.Cluster, m *harness.Member, program string) {
	ctx, cancel := context.WithTimeout(c.T.Context(), harness.StartTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, m.Args()...).CombinedOutput()
	if err == nil || ctx.Err() != nil || !strings.Contains(string(out), "cluster version") {
		c.T.Fatalf("the old build after the finish: %v\n%s", err, out)
	}
	c.T.Logf("the old build says: %s", strings.TrimSpace(string(out)))
}

// awaitHealth waits until both coordinators know each other, and reach all storage nodes.
func awaitHealth(c *harness.Cluster) {
	for _, m := range c.Coordinators {
		client := m.Dial()
		harness.Eventually(c.T, harness.StartTimeout, func() error {
			s, err := client.GetUpgradeStatus(c.T.Context(), &pb.GetUpgradeStatusRequest{})
			if err == nil && (len(s.GetProcesses()) != processes || strings.Contains(s.String(), "unavailable")) {
				err = fmt.Errorf("the cluster is not healthy: %v", s)
			}
			return err
		})
	}
}

func status(c *harness.Cluster) *pb.GetUpgradeStatusResponse {
	conn := c.Coordinators[0].Connect()
	defer conn.Close()
	s, err := pb.NewCoordinatorServiceClient(conn).GetUpgradeStatus(c.T.Context(), &pb.GetUpgradeStatusRequest{})
	must.Succeed(c.T, err)
	return s
}
