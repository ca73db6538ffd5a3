//go:build ci || soak

package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// backupWithin is how long the job may need for its next backup without faults. It pauses longer after failures.
const backupWithin = 3 * time.Minute

// backupJob is the process "coordinator backup -every 1m".
type backupJob struct {
	*harness.Process
	place string
}

// backup is a line that the job has printed.
type backup struct {
	File, Level string
	Missing     []string  `json:"missing_tenants"`
	began       time.Time // began is before the cut.
}

// startBackups starts the job behind the same links as the clients, and waits for its first backup.
func (r *round) startBackups() {
	c := r.cluster
	token := c.Path("backup.token")
	must.Succeed(r.t, os.WriteFile(token, []byte(c.Sign("*", 24*time.Hour, "backup")), 0o600))
	var addresses []string
	for _, s := range r.coordinators() {
		addresses = append(addresses, s.links[0].Address)
	}
	r.backups = &backupJob{place: r.t.TempDir() + "/"}
	r.backups.Process = harness.Start(r.t, nil, "backup", "-out", r.backups.place, "-every", "1m", "-keep", "30d",
		"-json", "-addr", strings.Join(addresses, ","), "-ca", c.CA, "-token-file", token)
	r.backups.await(time.Time{})
}

// finished returns the backups that the job has reported.
func (j *backupJob) finished() (all []backup) {
	for line := range strings.Lines(j.Output()) {
		var b backup
		if json.Unmarshal([]byte(line), &b) != nil || b.File == "" {
			continue
		}
		timestamp, _, _ := strings.Cut(filepath.Base(b.File), "-")
		b.began = must.Value(time.Parse("20060102T150405Z", timestamp))(j.T)
		if time.Until(b.began) > time.Hour { // The job has asked a coordinator with the fault "clock".
			b.began = b.began.Add(-2 * time.Hour)
		}
		all = append(all, b)
	}
	return all
}

// await waits for a backup that begins after a time.
func (j *backupJob) await(after time.Time) {
	harness.Eventually(j.T, backupWithin, func() error {
		if !slices.ContainsFunc(j.finished(), func(b backup) bool { return b.began.After(after) }) {
			return errors.New("the job has made no new backup")
		}
		return nil
	})
}

// chains returns the files that a restore of each file needs, oldest first. All backups must be restorable.
func (j *backupJob) chains() map[string][]string {
	stdout, stderr, code := harness.RunCommand(j.T, nil, "backup", "list", "-json", j.place)
	var listed struct {
		Backups []struct{ Name, Previous, Problem string }
	}
	if err := json.Unmarshal([]byte(stdout), &listed); err != nil || code != 0 {
		j.T.Fatalf("backup list: exit %d, %v\n%s%s", code, err, stdout, stderr)
	}
	file := func(name string) string { return j.place + name + ".backup" }
	chains := map[string][]string{}
	for _, b := range listed.Backups {
		if b.Problem != "" {
			j.T.Errorf("%s cannot be restored: %s", b.Name, b.Problem)
		}
		chains[file(b.Name)] = append(slices.Clone(chains[file(b.Previous)]), file(b.Name))
	}
	return chains
}

// judgeBackups checks that the job has outlived the faults, that each backup is a consistent state, and that the
// last one equals the live data. It restores them into another cluster.
func (r *round) judgeBackups(total *tally) {
	t := r.t
	job := r.backups
	live := map[string]contents{"default": dump(t, r.cluster.Endpoint, "default")}
	for _, n := range r.neighbours {
		live[n.id] = dump(t, r.cluster.Endpoint, n.id)
	}
	job.await(time.Now())
	if code := job.Terminate(); code != 0 {
		t.Errorf("the backup job has ended with %d", code)
	}
	t.Logf("the backup job printed:\n%s", job.Output())

	// A restored tenant keeps its options, and one tenant has five replicas.
	target := harness.StartConfigured(t, "target", t.TempDir(), "storage { embedded = 5 }")
	target.Run("restore", "-check", job.place)
	copies := 0
	restore := func(tenant string, from ...string) contents {
		copies++
		into := fmt.Sprint("copy-", copies)
		target.Run(append([]string{"restore", "-tenant", tenant, "-into", into}, from...)...)
		return dump(t, target.Endpoint, into)
	}
	// The files are named, because -at cannot select a backup whose time came from a wrong clock.
	chains := job.chains()
	for i, b := range job.finished() {
		for tenant := range live {
			if !slices.Contains(b.Missing, tenant) {
				r.checkRestored(b, tenant, restore(tenant, chains[b.File]...))
			}
		}
		if i > 0 && b.began.Before(r.ended) && len(b.Missing) == 0 {
			total.backups[b.Level]++
		}
	}

	for tenant, want := range live {
		got := restore(tenant, job.place)
		both := maps.Clone(want)
		maps.Copy(both, got)
		for key := range both {
			if got[key] != want[key] {
				t.Errorf("%s of %s is %+v in the last backup, and %+v in the cluster", key, tenant, got[key], want[key])
			}
		}
		t.Logf("%d keys of %s were compared with the last backup", len(both), tenant)
	}
}

// lacksIncrementalBackup reports whether the run must still show an incremental backup that succeeds under faults.
// A run of less than three rounds need not: faults can make each backup of a round fail, or turn it into a full one.
func (t *tally) lacksIncrementalBackup() bool {
	return *faultsFor >= 3*backupRoundTime && t.backups["minute"] == 0
}

// checkRestored checks that a backup has only whole transactions, and the writes from before it began.
func (r *round) checkRestored(b backup, tenant string, restored contents) {
	var sum, balances, batons int
	for key, e := range restored {
		if strings.HasPrefix(key, "account-") {
			sum += must.Value(strconv.Atoi(e.Value))(r.t)
			balances++
		} else if strings.HasPrefix(key, "baton/") {
			batons++
		}
	}
	if sum != 0 || batons > 1 {
		r.t.Errorf("in %s, the tenant %s has the total %d, and %d batons", b.File, tenant, sum, batons)
	}
	for _, n := range r.neighbours {
		// A tenant without accounts has the right total too.
		if n.id == tenant && n.first.Before(b.began) && balances == 0 {
			r.t.Errorf("%s has no account of the tenant %s", b.File, tenant)
		}
	}
	if tenant != "default" {
		return
	}
	for key, want := range r.once {
		if want.at.Before(b.began) && restored[key].Value != want.value {
			r.t.Errorf("%s lacks %s, which was acknowledged %v earlier", b.File, key, b.began.Sub(want.at))
		}
	}
}

// contents are the lines of a dump, by key.
type contents map[string]dumped

type dumped struct {
	Key, Value string
	Binary     string `json:"value_base64"`
	Expires    int64  `json:"expires_at_ms"`
}

// dump reads a tenant from all replicas, which settles writes in doubt. It omits locks, which expire within seconds.
func dump(t *testing.T, from harness.Endpoint, tenant string) contents {
	all := contents{}
	for line := range strings.Lines(from.Run("dump", "-tenant", tenant, "-consistency", "all")) {
		var d dumped
		must.Succeed(t, json.Unmarshal([]byte(line), &d))
		if !strings.HasPrefix(d.Key, "lock-") {
			all[d.Key] = d
		}
	}
	return all
}
