package continuous

import (
	"bytes"
	"context"
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

var fortyDays = flag.Bool("forty-days", false, "run TestManyDays with -every 1m -keep 30d, for 40 days")

// simulation runs continuous jobs in virtual time, which begins at midnight.
type simulation struct {
	*testing.T
	Schedule
	cluster modelCluster
	store   memoryStore
	conn    *remote.Conn

	mu   sync.Mutex
	done []*take.Result
}

func simulate(t *testing.T, run func(*simulation)) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &simulation{T: t}
		s.conn = &remote.Conn{CoordinatorServiceClient: &s.cluster, Endpoint: &remote.Endpoint{Timeout: time.Second}}
		s.Schedule = Schedule{Every: time.Minute, Policy: archive.Policy{Keep: 30 * day}, Done: func(r *take.Result) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.done = append(s.done, r)
		}}
		run(s)
	})
}

// start starts a job, and returns half a minute later, so that whole minutes end between two backups.
func (s *simulation) start() (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() { Run(ctx, s.conn, &s.store, s.Schedule, progress.Silent{}) })
	stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
	})
	s.Cleanup(stop)
	time.Sleep(30 * time.Second)
	return stop
}

// after waits some minutes, and returns the initials of the levels of the backups since the last call.
func (s *simulation) after(minutes int) (levels string) {
	time.Sleep(time.Duration(minutes) * time.Minute)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.done {
		levels += r.Level[:1]
	}
	s.done = nil
	return levels
}

func (s *simulation) expect(minutes int, want string) {
	s.Helper()
	if got := s.after(minutes); got != want {
		s.Fatalf("until %v: got the backups %q, want %q", time.Now().UTC(), got, want)
	}
}

func (s *simulation) list() []*archive.Entry {
	return must.Value(archive.List(s.Context(), &s.store))(s)
}

// verify merges a backup's chain as a restore does, and compares it with the cluster at the backup's moment.
func (s *simulation) verify(e *archive.Entry) {
	if e.Problem != "" || e.Depth() > archive.MaxChainLength {
		s.Fatalf("%s needs %d files: %s", e.Name, e.Depth(), e.Problem)
	}
	if e.Parent != nil && e.Parent.Label.Level < e.Label.Level {
		s.Fatalf("%s builds on %s", e.Name, e.Previous)
	}
	var files []format.Blocks
	for _, link := range e.Lineage() {
		data := must.Value(s.store.Get(s.Context(), link.DataObject()))(s)
		files = append(files, must.Value(format.NewReader(data))(s))
	}
	chain := merge.NewChain(files...)
	for _, id := range slices.Sorted(maps.Keys(modelPeriods)) {
		must.Value(chain.Tenant(id))(s)
		var got []*format.Version
		for part := must.Value(chain.Next())(s); len(part) > 0; part = must.Value(chain.Next())(s) {
			got = append(got, part...)
		}
		want := modelVersions(id, 0, e.Time.UnixMilli())
		if !slices.EqualFunc(got, want, func(a, b *format.Version) bool {
			return a.Key == b.Key && bytes.Equal(a.Value, b.Value)
		}) {
			s.Fatalf("%s restores %v, want %v", e.Name, got, want)
		}
	}
}

// find returns the backup that a restore chooses.
func (s *simulation) find(at time.Time) (*archive.Entry, error) {
	return must.Value(archive.ListAround(s.Context(), &s.store, at))(s).Choose(archive.Selection{At: at})
}

// disturb causes one random event, which lasts up to two hours.
func (s *simulation) disturb() {
	switch rand.N(10) {
	case 0:
		s.store.silent.Store(true)
		defer s.store.silent.Store(false)
	case 1:
		s.cluster.silent.Store(true)
		defer s.cluster.silent.Store(false)
	case 2, 3:
		s.store.oneIn.Store(10)
		defer s.store.oneIn.Store(0)
	case 4, 5:
		s.cluster.oneIn.Store(10)
		defer s.cluster.oneIn.Store(0)
	case 6, 7:
		s.cluster.down.Store(1 << rand.N(3))
		defer s.cluster.down.Store(0)
	case 8:
		defer s.start()()
	case 9:
		s.Done(must.Value(take.ToStore(s.Context(), s.conn, &s.store, "", s.Policy, progress.Silent{}))(s))
	}
	time.Sleep(rand.N(2 * time.Hour))
}

func TestManyDays(t *testing.T) {
	simulate(t, func(s *simulation) {
		days := 40
		if !*fortyDays {
			days = 8
			s.Every = 20 * time.Minute
			s.Policy.Keep = 4 * day
		}
		s.cluster.slow = 5 * time.Minute
		stop := s.start()
		for d := range days {
			midnight := time.Now().Add(day)
			stopSecond := func() {}
			if d%6 == 0 {
				stopSecond = s.start()
			}
			for range 4 {
				s.disturb()
				time.Sleep(rand.N(3 * time.Hour))
			}
			if d%20 == 1 {
				s.cluster.epoch.Add(1)
			} else if d%3 == 0 {
				stop()
				stop = s.start()
			}
			time.Sleep(time.Until(midnight))
			stopSecond()
		}
		stop()
		s.checkKept()
	})
}

// checkKept checks that exactly the promised backups remain, and that each can be restored.
func (s *simulation) checkKept() {
	entries := s.list()
	lastOfChain := map[string]time.Time{}
	for i, e := range entries {
		s.verify(e)
		lastOfChain[e.Chain] = e.Time
		if i%(len(entries)/10) != 0 {
			continue
		}
		if found := must.Value(s.find(e.Time.Add(1)))(s); !found.Time.Equal(e.Time) {
			s.Errorf("found %s instead of %s", found.Name, e.Name)
		}
	}

	const slack = 3 * time.Hour
	current := entries[len(entries)-1].Lineage()[0] // A chain that overlaps with the current one may stay.
	for chain, last := range lastOfChain {
		if time.Since(last) > s.Policy.Keep+slack && last.Before(current.Time) {
			s.Errorf("the chain %s is still there", chain)
		}
	}
	for _, r := range s.done {
		lifetime := s.Policy.Keep
		if r.Level == "minute" {
			lifetime = 3 * day
		}
		if _, kept := s.store.objects.Load(r.File); !kept && time.Since(r.Moment) < lifetime-time.Minute {
			s.Fatalf("%s was removed", r.File)
		}
	}
	objects := must.Value(s.store.List(s.Context()))(s)
	for _, o := range objects {
		if strings.Contains(o.Name, "-minute-") && time.Since(o.Modified) > 3*day+slack {
			s.Fatalf("%s is still there", o.Name)
		}
	}

	nominal := 2 * int(3*day/s.Every+s.Policy.Keep/time.Hour)
	s.Logf("%d of %d backups remain, in %d chains and %d objects",
		len(entries), len(s.done), len(lastOfChain), len(objects))
	if len(objects) < nominal/2 || len(objects) > 2*nominal {
		s.Errorf("want about %d objects", nominal)
	}
}

func TestDailyAndFullBackupsRunBesideTheOthers(t *testing.T) {
	for keep, level := range map[time.Duration]string{30 * day: "d", time.Hour: "f"} {
		simulate(t, func(s *simulation) {
			s.Policy.Keep = keep
			s.cluster.slow = 190 * time.Second
			for _, want := range []string{"fm", "hhmmm"} { // The job starts at 00:00, 11:59 and 23:58.
				stop := s.start()
				s.expect(4, want)
				stop()
				time.Sleep(11*time.Hour + 54*time.Minute + 30*time.Second)
			}
			s.start()
			s.expect(7, "hm"+"hmm"+level+"mm")
			newest := must.Value(s.find(time.Time{}))(s)
			if base := newest.Parent.Parent; base.Label.Level != archive.Daily {
				s.Errorf("the minute backups build on %s", base.Name)
			}
		})
	}
}

func TestJobRestsDuringMigrations(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.cluster.slow = 2 * time.Minute
		s.start()
		s.expect(3, "fm")
		s.cluster.migrating.Store(true)
		s.expect(3, "f")
		s.expect(11, "")
		s.expect(1, "f")
		s.cluster.epoch.Add(1)
		s.cluster.migrating.Store(false)
		s.expect(4, "fm")
	})
}

// The daily backup of midnight lacks a node. Unless it is repeated, the next day's restarts force a full backup.
func TestRollingRestartAtMidnight(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.Every = 5 * time.Minute
		s.start()
		s.after(24*60 - 7)
		for range 2 {
			for node := range 3 {
				s.cluster.down.Store(1 << node)
				time.Sleep(11 * time.Minute)
			}
			s.cluster.down.Store(0)
			if got := s.after(25 * 60); strings.Contains(got, "f") || strings.Count(got, "d") > 5 {
				s.Fatalf("got the backups %q", got)
			}
		}
	})
}

func TestJobOutlivesOutages(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.cluster.silent.Store(true)
		s.store.silent.Store(true)
		s.start()
		s.expect(5, "")
		s.cluster.silent.Store(false)
		s.expect(5, "")
		s.store.silent.Store(false)
		s.expect(1, "f")
		s.store.objects.Clear()
		s.expect(3, "fm")

		s.store.objects.Delete(s.list()[0].DataObject())
		s.after(60)
		s.verify(must.Value(s.find(time.Time{}))(s))
	})
}

func TestStoppedJobClosesItsSnapshot(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.cluster.slow = time.Hour
		s.start()()
		if open := s.cluster.open.Load(); open != 0 || len(s.list()) > 0 {
			s.Errorf("%d snapshots are open; backups: %v", open, s.list())
		}
	})
}

func TestFewManifestsAreRead(t *testing.T) {
	simulate(t, func(s *simulation) {
		costs := func(what string, lists, gets int64) {
			if l, g := s.store.lists.Swap(0), s.store.gets.Swap(0); l > lists || g > gets {
				s.Errorf("%s takes %d listings and %d reads, want at most %d and %d", what, l, g, lists, gets)
			}
		}
		stop := s.start()
		s.after(190)
		stop()
		costs("the job", 5, 2*191+10) // Each backup is read back, and looks for its base.
		s.start()
		s.expect(0, "m")
		costs("a start", 2, 10)
		if e := must.Value(s.find(time.Time{}))(s); e.Parent.Label.Level != archive.Hourly {
			s.Errorf("after a start, the job builds on %s", e.Previous)
		}
		costs("finding the last backup", 1, 15)
		middle := must.Value(s.find(time.Now().Add(-2 * time.Hour)))(s)
		costs("finding an earlier backup", 1, int64(middle.Depth()+3)) // Three neighbours are read too.

		single := must.Value(take.ToStore(s.Context(), s.conn, &s.store, "", s.Policy, progress.Silent{}))(s)
		costs("a single backup", 2, 10)
		if e := must.Value(s.find(time.Time{}))(s); e.DataObject() != single.File {
			s.Errorf("%s hides the single backup", e.Name)
		}
		s.expect(1, "m")
		if e := must.Value(s.find(time.Time{}))(s); e.Label.Level != archive.Minute {
			s.Errorf("%s hides the job's backup", e.Name)
		}

		lost := middle.Lineage()[4]
		s.store.objects.Delete(lost.Name + archive.ManifestSuffix)
		advice := "use -at " + lost.Parent.Time.Format(time.RFC3339Nano)
		if _, err := s.find(middle.Time); err == nil || !strings.Contains(err.Error(), advice) {
			s.Errorf("got %v, want: %s", err, advice)
		}
	})
}

func TestAdviceNamesTheLastMinuteOfADeletedTenant(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.start()
		s.after(70)
		want := must.Value(s.find(time.Time{}))(s).Time
		s.cluster.deleted.Store(true)
		s.after(60)

		x := must.Value(archive.ListAround(s.Context(), &s.store, time.Time{}))(s)
		e := x.NearestWith(s.Context(), "quiet", x.Last((*archive.Entry).Readable))
		if e == nil || !e.Time.Equal(want) {
			s.Errorf("got %+v, want the backup of %s", e, want)
		}
	})
}

func TestJobMovesToAFullBackupOfAnotherCommand(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.Every = 10 * time.Minute
		s.start()
		policy := archive.Policy{Full: true}
		full := must.Value(take.ToStore(s.Context(), s.conn, &s.store, "", policy, progress.Silent{}))(s)
		s.after(70)

		newest := must.Value(s.find(time.Time{}))(s)
		s.verify(newest)
		if got := newest.Lineage()[0].DataObject(); got != full.File || newest.Previous == "" {
			s.Errorf("the last backup is %s in the chain of %s, want one after %s", newest.Name, got, full.File)
		}
	})
}
