package operations_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry"
)

// jobSite is a cluster whose coordinator serves gRPC.
type jobSite struct {
	*cluster.Cluster
	place  string
	server *frontend.Server
}

func atJobSite(t *testing.T, config cluster.Config, scenario func(*jobSite)) {
	atJobSiteWithTokens(t, config, func() *auth.Verifier { return nil }, scenario)
}

func atJobSiteWithTokens(t *testing.T, config cluster.Config, verifier func() *auth.Verifier, scenario func(*jobSite)) {
	config.Coordinators = 1
	config.Options = func(o *engine.Options) { o.TombstoneGrace = time.Hour }
	place := t.TempDir()
	cluster.Run(t, config, func(c *cluster.Cluster) {
		server := frontend.New(c.Engine(), entry.Options{Auth: verifier()}).Serve()
		defer server.Stop(context.Background())
		scenario(&jobSite{Cluster: c, place: place, server: server})
	})
}

// lines is an output that passes on each write.
type lines chan string

func (l lines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

// command runs a command, and returns its exit code and messages as an error unless it succeeds.
func (s *jobSite) command(ctx context.Context, stdout lines, args ...string) error {
	var said strings.Builder
	code := cli.Run(ctx, args, cli.Env{
		Stdin: strings.NewReader(""), Stdout: stdout, Stderr: &said,
		DialOptions: s.server.DialOptions(),
	})
	if code != cli.ExitDone {
		return fmt.Errorf("exit code %d: %s", code, &said)
	}
	return nil
}

func (s *jobSite) job(ctx context.Context, stdout lines) error {
	return s.command(ctx, stdout, "backup", "-out", s.place, "-every", "1m", "-keep", "30d")
}

func (s *jobSite) expectBackup(log lines, level string) {
	select {
	case line := <-log:
		if !strings.HasPrefix(line, level+": backed up") {
			s.Fatalf("got %q, want a %s backup", line, level)
		}
	case <-time.After(3 * time.Minute):
		s.Fatalf("no %s backup was made", level)
	}
}

func (s *jobSite) expectValue(tenant, key, want string) {
	got, err := s.Engine().Locks.Read(s.Context(), coord.Free{}, coord.ReadRequest{Tenant: tenant, Key: key})
	if err != nil || string(got.Value) != want {
		s.Fatalf("%s of %s is %q, want %q: %v", key, tenant, got.Value, want, err)
	}
}

func TestBackup_OnlyAChangedRingForcesAFullBackup(t *testing.T) {
	atJobSite(t, cluster.Config{}, func(s *jobSite) {
		ctx, stop := context.WithCancel(s.Context())
		defer stop()
		log := make(lines, 100)
		ended := make(chan error, 1)
		time.Sleep(5 * time.Second) // The coordinator connects to all nodes.
		go func() { ended <- s.job(ctx, log) }()
		s.expectBackup(log, "full")

		// In this rolling restart, each backup finds another node down.
		var times []string
		for _, n := range s.Nodes() {
			n.Crash()
			s.Put(n.ID, "was down")
			s.Put("last", n.ID)
			s.expectBackup(log, "minute")
			times = append(times, time.Now().Format(time.RFC3339))
			n.Start()
			time.Sleep(20 * time.Second)
		}
		s.expectBackup(log, "minute")
		if got := s.Engine().Counters().BackupInterval; got != time.Minute {
			s.Fatalf("the cluster knows the interval %v", got)
		}

		other := make(lines, 100)
		s.Must(s.command(ctx, other, "restore", s.place, "-tenant", cluster.Tenant, "-into", "copy"))
		for _, n := range s.Nodes() {
			s.expectValue("copy", n.ID, "was down")
		}
		s.Must(s.command(ctx, other, "undo", s.place, "-tenant", cluster.Tenant, "-from", times[0], "-to", times[2]))
		s.expectValue(cluster.Tenant, "last", "n1")

		s.Await(s.Add(s.NewNode()))
		s.expectBackup(log, "full")
		stop()
		s.Must(<-ended)
	})
}

func TestBackup_JobContinuesAcrossARegrouping(t *testing.T) {
	atJobSite(t, cluster.Config{Nodes: 4, WithoutGroups: true}, func(s *jobSite) {
		ctx, stop := context.WithCancel(s.Context())
		defer stop()
		log := make(lines, 100)
		ended := make(chan error, 1)
		time.Sleep(5 * time.Second) // The coordinator connects to all nodes.
		go func() { ended <- s.job(ctx, log) }()
		s.expectBackup(log, "full")

		var keys []string
		var times []string
		backUp := func(level string) {
			value := fmt.Sprint(len(times))
			keys = s.Fill("k", 20, value)
			s.expectBackup(log, level)
			time.Sleep(2 * time.Second)
			times = append(times, time.Now().Format(time.RFC3339))
		}
		backUp("minute")
		regrouping, err := s.Engine().Members.ApplyZones(ctx)
		s.Must(err)
		s.Await(regrouping)
		backUp("full")
		backUp("minute")
		stop()
		s.Must(<-ended)

		for i, at := range times {
			into := fmt.Sprint("copy-", i)
			restore := []string{"restore", s.place, "-at", at, "-tenant", cluster.Tenant, "-into", into}
			s.Must(s.command(s.Context(), make(lines, 100), restore...))
			for _, key := range keys {
				s.expectValue(into, key, fmt.Sprint(i))
			}
		}
	})
}

func TestBackup_SingleBackupsCancelTheIntervalOnlyAfterADay(t *testing.T) {
	atJobSite(t, cluster.Config{}, func(s *jobSite) {
		e := s.Engine()
		for _, step := range []struct{ age, interval, want time.Duration }{
			{30 * time.Hour, time.Minute, time.Minute}, {20 * time.Hour, 0, time.Minute}, {0, 0, 0},
			{time.Hour, time.Hour, time.Hour},
		} {
			s.Must(e.Backups.Record(s.Context(), s.Topology().Cluster, step.age, step.interval))
			if got := e.Counters().BackupInterval; got != step.want {
				s.Fatalf("after %v, the interval is %v", step, got)
			}
		}
		other := s.AddCoordinator(nil).Engine()
		s.Until("another coordinator knows it", func() bool { return other.Counters().BackupInterval == time.Hour })
	})
}

func TestBackup_StalledOutputStopsNeitherBackupsNorTheShutdown(t *testing.T) {
	atJobSite(t, cluster.Config{}, func(s *jobSite) {
		ctx, stop := context.WithCancel(s.Context())
		defer stop()
		unread := make(lines)
		ended := make(chan error, 1)
		time.Sleep(5 * time.Second) // The coordinator connects to all nodes.
		go func() { ended <- s.job(ctx, unread) }()

		time.Sleep(210 * time.Second)
		stop()
		select {
		case err := <-ended:
			s.Must(err)
		case <-time.After(time.Minute):
			s.Fatalf("the job does not end")
		}

		// Each backup has left a line in the queue.
		for _, level := range []string{"full", "minute", "minute", "minute"} {
			s.expectBackup(unread, level)
		}
	})
}
