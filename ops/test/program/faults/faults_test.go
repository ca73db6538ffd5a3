//go:build ci || soak

package faults

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var (
	faultsFor = flag.Duration("faults.for", 20*time.Second,
		"how long TestFaults starts rounds, which last at most this time")
	faultsSeed = flag.Uint64("faults.seed", 1,
		"the seed of the first round of TestFaults; each further round adds one")
	faultsNames = flag.String("faults", "", `comma-separated faults of TestFaults, or "all" that the machine allows; `+
		`default: those except "clock", and in short runs "silent", "frozen", "slow-disk", "all-slow" and "log"`)
	faultsRate = flag.Uint("faults.rate", 1600,
		"operations per second that the clients of TestFaults make at most; fewer also mean fewer watches")
	faultsShape = flag.String("faults.shape", "deployed",
		`the cluster of TestFaults: "deployed", "separate", "partitioned" or "wide"`)
	faultsQuick = flag.Bool("faults.quick", false,
		"fail TestFaults if an operation takes more than 2 s although everything that it needs is available")
)

const (
	// roundTime is how long servers are disturbed before the judge looks.
	roundTime = time.Minute
	// backupRoundTime replaces roundTime if the backup job runs, so that three backups are due under faults.
	backupRoundTime = 200 * time.Second
	// overtime is how much longer a round may last while it has too few operations.
	overtime = 2 * time.Minute
	// spareRounds is how many rounds may be added to a run in which no incremental backup has succeeded yet.
	spareRounds = 3
	// lanes is how many faults can be in effect at the same time.
	lanes = 2
	// avoidableLimit is the number of operations of which one may fail although everything
	// that it needed was available. In a short run, avoidableFew may fail all the same.
	// Saturated processors cause such failures: transactions that queue for the eight accounts, writes that time out
	// after their value was sent, and clients that leave a coordinator which is much slower than another.
	avoidableLimit = 10_000
	avoidableFew   = 3
	// slowAfter is how long an operation may take if everything that it needs is available.
	slowAfter = 2 * time.Second
)

// TestFaults disturbs a cluster and its stores with a random sequence of faults while the clients for
// Go, Python and TypeScript write and read. Afterwards a judge checks what the
// clients saw and what the storage nodes hold. Each round has servers of its own and a seed,
// which determines its faults.
func TestFaults(t *testing.T) {
	faults := chooseFaults(t, *faultsNames)
	if *faultsRate == 0 {
		t.Fatal("-faults.rate: want at least 1")
	}
	if _, known := shapes[*faultsShape]; !known {
		t.Fatalf("-faults.shape: %q is unknown, want deployed, separate, partitioned or wide", *faultsShape)
	}
	logging.Disable() // the Redis driver would print every connection that fails
	interrupted, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer func() {
		if interrupted.Err() != nil {
			t.Error("a signal has ended the run early, so it is no evidence")
		}
		stop()
	}()
	if slices.ContainsFunc(faults, func(f fault) bool { return f.rebuilds }) {
		buildSkewed(t) // The build must not count as time under faults.
	}
	total := newTally()
	end := time.Now().Add(*faultsFor)
	length := roundTime
	more := func(uint64) bool { return time.Now().Before(end) }
	if partitioned() {
		// The wait for the last backup of a round must not count as time under faults either.
		length = backupRoundTime
		more = func(rounds uint64) bool {
			limit := *faultsFor
			// More operations must not dilute the failures of a run that has too many.
			if total.lacksIncrementalBackup() && !total.tooManyAvoidable() && !t.Failed() {
				limit += spareRounds * length
			}
			return time.Duration(rounds)*length < limit
		}
	}
	for seed := *faultsSeed; more(seed-*faultsSeed) && interrupted.Err() == nil; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := newRound(t, faults, seed)
			r.startServers()
			r.connect()
			r.addTickets()
			r.makeNamesUnique()
			if partitioned() {
				r.addNeighbours()
				r.startBackups()
			}
			ctx, cancel := context.WithTimeout(interrupted, length+overtime)
			defer cancel()
			go func() {
				defer cancel()
				r.awaitEvidence(ctx, length)
			}()
			defer r.watch()()
			r.run(ctx)
			if interrupted.Err() == nil {
				total.add(r)
				r.judge()
				total.addMetrics(r)
				if partitioned() {
					r.judgeBackups(total)
				}
			}
		})
		if total.operations == 0 {
			return // the servers could not be started, or are not installed
		}
	}
	t.Logf("\n%s", total.table(faults))
	if total.tooManyAvoidable() {
		t.Errorf("more than one of %d operations failed although everything that it needed was available",
			avoidableLimit)
	}
	if partitioned() && interrupted.Err() == nil && total.lacksIncrementalBackup() {
		t.Error("no incremental backup has succeeded under faults")
	}
	if partitioned() && interrupted.Err() == nil && min(total.inOneRound, total.withLocks) == 0 {
		t.Error("the run lacks one of the two kinds of commit")
	}
	if partitioned() && interrupted.Err() == nil && total.rateLimited == 0 {
		t.Error("the tenant with limits has never reached them")
	}
	if *faultsQuick && total.slow > 0 {
		t.Errorf("%d operations took more than %v although everything that they needed was available",
			total.slow, slowAfter)
	}
}

// awaitEvidence returns when a round of the given length may end, or when ctx ends.
func (r *round) awaitEvidence(ctx context.Context, length time.Duration) {
	regular, cancel := context.WithTimeout(ctx, length)
	defer cancel()
	harness.Pause(regular, *faultsFor)
	for regular.Err() == nil && r.short() { // On a slow machine, a short run needs more than its time.
		harness.Pause(regular, time.Second)
	}

	// A slow disk beside a second fault can hold up all clients for most of a round.
	for ctx.Err() == nil && r.load.History.Short() {
		harness.Pause(ctx, time.Second)
	}
}

// chooseFaults returns the named faults. For "all", it returns those that the machine allows.
// Without names, it also omits those that need another build of the program, and long ones in a short run.
func chooseFaults(t *testing.T, names string) (chosen []fault) {
	t.Helper()
	if names == "" || names == "all" {
		for _, f := range allFaults {
			if names == "" && (f.rebuilds || (f.long && *faultsFor < roundTime)) {
				continue
			}
			if f.lacks != nil {
				if err := f.lacks(t); err != nil {
					t.Logf("WITHOUT THE FAULT %q: %v", f.name, err)
					continue
				}
			}
			chosen = append(chosen, f)
		}
		return chosen
	}
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(allFaults, func(f fault) bool { return f.name == name })
		if i < 0 {
			var known []string
			for _, f := range allFaults {
				known = append(known, f.name)
			}
			t.Fatalf("-faults: %q is unknown, want some of %s", name, strings.Join(known, ","))
		}
		chosen = append(chosen, allFaults[i])
	}
	return chosen
}

func TestExcusedFailures(t *testing.T) {
	began := time.Now()
	at := func(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }
	failed := func(outcome client.Outcome) error { return &client.Error{Code: codes.Unavailable, Outcome: outcome} }
	one := &server{role: roleStorage}
	two := &server{role: roleStorage}
	first := &server{role: roleCoordinator}
	second := &server{role: roleCoordinator}
	store := &server{role: roleRedis}
	for name, c := range map[string]struct {
		outages []*outage
		failure failure // from the 10th to the 12th second
		want    bool
	}{
		"no fault": {nil, failure{}, false},
		"one node": {[]*outage{{server: one, from: at(9)}}, failure{}, false},
		"two nodes": {
			[]*outage{{server: one, from: at(9)}, {server: two, from: at(11)}}, failure{}, true,
		},
		"two nodes, one before": {
			[]*outage{{server: one, from: at(1), to: at(9)}, {server: two, from: at(11)}}, failure{}, false,
		},
		"two nodes, one after another": {
			[]*outage{{server: one, from: at(1), to: at(11)}, {server: two, from: at(11), to: at(12)}},
			failure{}, false,
		},
		"two nodes, one slow": {
			[]*outage{{server: one, from: at(9), fault: fault{serving: true}}, {server: two, from: at(9)}},
			failure{}, false,
		},
		"one node twice": {
			[]*outage{{server: one, from: at(9)}, {server: one, from: at(10)}}, failure{}, false,
		},
		"Redis": {[]*outage{{server: store, from: at(9)}}, failure{write: true}, false},
		"Redis, keyed": {
			[]*outage{{server: store, from: at(9)}}, failure{write: true, keyed: true}, false,
		},
		"coordinator, read": {[]*outage{{server: first, from: at(9)}}, failure{}, false},
		"coordinator, in doubt": {
			[]*outage{{server: first, from: at(9)}}, failure{write: true, err: failed(client.InDoubt)}, true,
		},
		"coordinator, not applied": {
			[]*outage{{server: first, from: at(9)}}, failure{write: true, err: failed(client.NotApplied)}, false,
		},
		"coordinator, orderly": {
			[]*outage{{server: first, from: at(9), fault: fault{orderly: true}}},
			failure{write: true, err: failed(client.InDoubt)}, false,
		},
		"both coordinators": {
			[]*outage{{server: first, from: at(9)}, {server: second, from: at(9)}}, failure{}, true,
		},
	} {
		c.failure.from = at(10)
		c.failure.to = at(12)
		if c.failure.err == nil {
			c.failure.err = failed(client.NotApplied)
		}
		for _, o := range c.outages {
			o.fault.roles = anyServer
		}
		r := &round{servers: []*server{first, second}, outages: c.outages}
		r.placement.ReplicationFactor = 3
		if got := r.excused(c.failure); got != c.want {
			t.Errorf("%s: excused is %t", name, got)
		}
	}
}

// A fault of a disk leaves the coordinator of a combined process available, and a fault of its links the storage node.
func TestExcusedFailuresOfCombinedProcesses(t *testing.T) {
	doubt := &client.Error{Code: codes.Unavailable, Outcome: client.InDoubt}
	for _, c := range []struct {
		faults  string // Each one hits another process.
		failure failure
		want    bool
	}{
		{"kill", failure{}, false},
		{"kill,full", failure{}, true},
		{"kill,cut", failure{}, false},
		{"kill,cut,silent", failure{}, true},
		{"kill", failure{write: true, err: doubt}, true},
		{"kill", failure{write: true, keyed: true, err: doubt}, false},
		{"old-disk", failure{write: true, err: doubt}, false},
	} {
		r := &round{servers: []*server{{role: roleCombined}, {role: roleCombined}, {role: roleCombined}}}
		r.placement.ReplicationFactor = 3
		for i, f := range chooseFaults(t, c.faults) {
			r.beginOutage(outage{fault: f, server: r.servers[i]})
		}
		c.failure.to = time.Now()
		if got := r.excused(c.failure); got != c.want {
			t.Errorf("%s, %+v: excused is %t", c.faults, c.failure, got)
		}
	}
}
