//go:build ci || soak

package faults

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// tally adds up rounds.
type tally struct {
	operations, failed, overtaken, avoidable, slow int
	struck, near                                   map[string]int // by fault
	// by the operations that had everything that they needed
	took []time.Duration

	made, missed map[string]int       // These count each language's operations and avoidable failures.
	kinds        map[string][]failure // kinds has all failures, by verdict and kind.

	backups map[string]int // backups counts those that began under faults and succeeded, by level.

	// These are sums of the coordinators' metrics. They are too low, because a process that restarts forgets its own.
	inOneRound, withLocks int // commits, by their kind
	rateLimited           int // requests that a tenant's limits have rejected
}

func newTally() *tally {
	return &tally{
		struck: map[string]int{}, near: map[string]int{}, made: map[string]int{}, missed: map[string]int{},
		kinds: map[string][]failure{}, backups: map[string]int{},
	}
}

func (t *tally) file(verdict string, f failure) {
	kind := verdict + ": " + f.kind()
	t.kinds[kind] = append(t.kinds[kind], f)
}

// aftermath is how long after a fault a failed operation is counted for it.
const aftermath = 2 * time.Second

func (t *tally) add(r *round) {
	t.operations += len(r.timed)
	t.failed += len(r.failures)
	for _, o := range r.outages {
		if !o.continued {
			t.struck[o.fault.name]++
		}
	}
	for _, f := range r.failures {
		if r.excused(f) {
			t.file("excused", f)
			continue
		}
		if r.overtaken(f) {
			t.file("overtaken", f)
			t.overtaken++
			continue
		}
		t.file("avoidable", f)
		t.missed[f.language]++
		t.avoidable++
		near := r.near(f)
		for _, kind := range r.faults {
			if slices.ContainsFunc(near, func(o *outage) bool { return o.fault.name == kind.name }) {
				t.near[kind.name]++
			}
		}
		r.t.Logf("avoidable failure: %s", r.describe(f))
	}
	for _, f := range r.timed {
		t.made[f.language]++
		if r.excused(f) {
			continue
		}
		took := f.to.Sub(f.from)
		t.took = append(t.took, took)
		if took > slowAfter {
			t.slow++
			r.t.Logf("slow operation: %s", r.describe(f))
		}
	}
}

// addMetrics adds what the coordinators have counted since their last start.
func (t *tally) addMetrics(r *round) {
	for _, s := range r.coordinators() {
		t.rateLimited += int(harness.Metric(r.t, s.Process, "coordinator_rate_limited_total"))
		for path := range coord.CommitPaths {
			name := fmt.Sprintf("coordinator_transaction_paths_total{path=%q}", coord.CommitPath(path))
			count := int(harness.Metric(r.t, s.Process, name))
			if coord.CommitPath(path) == coord.PathOneRound {
				t.inOneRound += count
			} else {
				t.withLocks += count
			}
		}
	}
}

// describe returns an operation and the outages near it, with their times relative to its start.
// The logs of that time follow if the operation can fail the test.
func (r *round) describe(f failure) string {
	since := func(at time.Time) time.Duration { return at.Sub(f.from).Round(time.Millisecond) }
	text := fmt.Sprintf("%s %s (idempotency key: %t) at %s took %v, error %v",
		f.language, f.what, f.keyed, f.from.Format("15:04:05.000"), since(f.to), f.err)
	for _, o := range r.near(f) {
		text += fmt.Sprintf("\n%v from %v to %v", o, since(o.from), since(o.to))
	}
	if f.err == nil && !*faultsQuick {
		return text
	}
	for _, s := range r.servers {
		for _, p := range s.lives {
			for line := range strings.Lines(p.Output()) {
				var logged struct {
					At    time.Time `json:"@timestamp"`
					Level string    `json:"@level"`
				}
				if json.Unmarshal([]byte(line), &logged) != nil || logged.Level == "debug" {
					continue
				}
				if logged.At.After(f.from) && logged.At.Before(f.to) {
					text += fmt.Sprintf("\n%v %s: %.300s", since(logged.At), s.name, strings.TrimSpace(line))
				}
			}
		}
	}
	return text
}

// near returns the outages during an operation or shortly before it.
func (r *round) near(f failure) []*outage {
	return slices.DeleteFunc(slices.Clone(r.outages), func(o *outage) bool {
		return o.from.After(f.to) || o.to.Add(aftermath).Before(f.from)
	})
}

// table shows how often each fault struck, and how many operations failed during it or
// shortly after although they had everything that they needed. The clients and the kinds of failures follow.
func (t *tally) table(faults []fault) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "fault\ttimes\tavoidable failures\t")
	for _, f := range faults {
		fmt.Fprintf(w, "%s\t%d\t%d\t\n", f.name, t.struck[f.name], t.near[f.name])
	}
	fmt.Fprintln(w, "\nclient\toperations\tavoidable failures\t")
	for _, language := range slices.Sorted(maps.Keys(t.made)) {
		fmt.Fprintf(w, "%s\t%d\t%d\t\n", language, t.made[language], t.missed[language])
	}
	w.Flush()
	for _, kind := range slices.Sorted(maps.Keys(t.kinds)) {
		first := t.kinds[kind][0]
		fmt.Fprintf(&text, "%d times %s\n    first at %s, after %v: %.300v\n", len(t.kinds[kind]), kind,
			first.from.Format("15:04:05.000"), first.to.Sub(first.from).Round(time.Millisecond), first.err)
	}
	fmt.Fprintf(&text, "%d operations, %d failed, %d of them avoidable: all that they needed was available",
		t.operations, t.failed, t.avoidable)
	fmt.Fprintf(&text, "\n%d other failures were conditional writes that a plain write left in doubt", t.overtaken)
	fmt.Fprintf(&text, "\nat least %d transactions committed in one round, and %d with locks",
		t.inOneRound, t.withLocks)
	fmt.Fprintf(&text, "\nat least %d requests were rejected by a tenant's limits", t.rateLimited)
	for _, level := range slices.Sorted(maps.Keys(t.backups)) {
		fmt.Fprintf(&text, "\n%d %s backups were made under faults, and restored", t.backups[level], level)
	}
	slices.Sort(t.took)
	if len(t.took) > 0 {
		percentile := func(p int) time.Duration { return t.took[(len(t.took)-1)*p/100].Round(time.Millisecond) }
		fmt.Fprintf(&text, "\n%d operations had all that: median %v, 99th percentile %v, slowest %v; "+
			"%d took more than %v",
			len(t.took), percentile(50), percentile(99), percentile(100), t.slow, slowAfter)
	}
	return text.String()
}

// kind returns what a failure shares with others of the same cause.
func (f failure) kind() string {
	reason, outcome := harness.InfoOf(f.err)
	return fmt.Sprintf("%s %s (idempotency key: %t), %s %s",
		f.language, f.what, f.keyed, cmp.Or(reason, "no reason"), outcome)
}

// tooManyAvoidable reports whether more operations have failed avoidably than a run may have.
func (t *tally) tooManyAvoidable() bool {
	return t.avoidable > avoidableFew && t.avoidable*avoidableLimit > t.operations
}
