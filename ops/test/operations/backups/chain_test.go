//go:build ci || soak

package backups

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const lastBackup = "coordinator_last_backup_timestamp_seconds"

func TestNightlyBackups(t *testing.T) {
	t.Parallel()
	const location = "s3://" + bucket + "/night ly/"
	s := startServer(t)
	source := s.at(harness.StartDev(t))
	target := s.at(harness.StartDev(t))
	recipient, identity := newKey(t)
	spare, spareIdentity := newKey(t)
	_, wrongIdentity := newKey(t)
	nightly := []string{"backup", "-out", location, "-recipient", recipient + "," + spare, "-keep", "30d"}
	s.expect(location, "")
	source.run("tenant", "create", "shop")
	for _, day := range []string{"sunday", "monday", "tuesday"} {
		source.run("put", "-tenant", "shop", "weekday", day)
		source.run(nightly...)
	}
	all := s.expect(location, "full incremental incremental")
	for _, e := range all {
		for _, suffix := range []string{".json", ".backup.age"} {
			data := s.get("night ly/" + e.Name + suffix)
			if bytes.Contains(data, []byte("weekday")) || bytes.Contains(data, []byte("sunday")) {
				t.Errorf("%s%s reveals a key or a value", e.Name, suffix)
			}
		}
	}

	target.fails("it is encrypted; name the file", "restore", location)
	target.fails("encrypted for another key", "restore", location, "-identity", wrongIdentity)
	target.fails("no backup matches", "restore", location, "-identity", identity, "-at", "2001-01-01T00:00:00Z")
	middle := "night ly/" + all[1].Name + ".backup.age"
	intact := s.get(middle)
	damaged := bytes.Clone(intact)
	damaged[len(damaged)-20] ^= 1
	must.Succeed(t, s.put(middle, damaged))
	earlier := "use -at " + all[0].Time.Format(time.RFC3339Nano)
	target.fails(earlier, "restore", location, "-identity", identity)
	must.Succeed(t, s.client.RemoveObject(t.Context(), bucket, middle, minio.RemoveObjectOptions{}))
	target.fails(earlier, "restore", location, "-identity", identity)
	target.fails("TENANT_NOT_FOUND", "get", "-tenant", "shop", "weekday") // nothing has changed so far
	source.run(nightly...)
	s.expect(location, "full broken broken full")

	must.Succeed(t, s.put(middle, intact))
	for i, day := range []string{"sunday", "monday", "tuesday"} {
		target.run("restore", location, "-identity", spareIdentity, "-identity", wrongIdentity,
			"-at", all[i].Time.Add(time.Nanosecond).Format(time.RFC3339Nano))
		if got := strings.TrimSpace(target.run("get", "-tenant", "shop", "weekday")); got != day {
			t.Errorf("the backup of %s has %q", day, got)
		}
	}

	undo := []string{
		"undo", location, "-identity", identity, "-tenant", "shop",
		"-from", archive.FormatMoment(all[1].Time), "-to", archive.FormatMoment(all[2].Time),
	}
	source.fails("$TMPDIR changes it", undo...)
	source.with("TMPDIR=" + t.TempDir()).run(undo...)
	if got := strings.TrimSpace(source.run("get", "-tenant", "shop", "weekday")); got != "monday" {
		t.Errorf("the undo of tuesday has left %q", got)
	}

	// Retention leaves alone the backups of the restored cluster and of one tenant, and other objects.
	target.run(nightly...)
	// its restore may have been incomplete
	target.fails("of this cluster itself", "restore", location, "-identity", identity)
	target.run("restore", location, "-identity", identity, "-cluster", all[0].Cluster)
	source.run("backup", "-out", location, "-tenant", "shop")
	must.Succeed(t, s.put("night ly/notes.json", []byte("{}")))
	source.run("backup", "-out", location, "-keep", "1ns")
	left := s.expect(location, "full full full")
	s.get("night ly/notes.json")
	// The last one is not encrypted. It shares no version with the target, whose only key has changed since.
	target.run("restore", location, "-tenant", "shop", "-into", "shop", "-merge")
	target.fails("it is encrypted", "restore", location, "-cluster", left[0].Cluster)
}

func TestBackupsAtOnce(t *testing.T) {
	t.Parallel()
	source := shell{T: t}.at(harness.StartDev(t))
	location := filepath.Join(t.TempDir(), "new") + "/"
	source.run("put", "k", "v")
	source.run("backup", "-out", location)
	var commands errgroup.Group
	for range 3 {
		commands.Go(source.command("backup", "-out", location, "-keep", "1h").Run)
	}
	must.Succeed(t, commands.Wait())
	for _, e := range source.expect(location, "full incremental incremental incremental") {
		source.run("restore", "-check", location, "-at", e.Time.Format(time.RFC3339Nano))
	}
}

func TestChecksOfAChainAreSeparated(t *testing.T) {
	t.Parallel()
	location := t.TempDir()
	dev := harness.StartDev(t)
	if out, _, _ := dev.Command("backup", "list", location); !strings.HasPrefix(out, "There are no backups here.") {
		t.Errorf("the empty list is %q", out)
	}
	for range 2 {
		shell{T: t}.at(dev).run("backup", "-out", location)
	}
	if out, _, _ := dev.Command("restore", "-check", location); !strings.Contains(out, "bytes\n\n"+location) {
		t.Errorf("no empty line precedes the second backup:\n%s", out)
	}
}

func TestLastBackupMetric(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	location := t.TempDir()
	first := harness.StartDev(t, "-data", dir)
	source := shell{T: t}.at(first)
	source.run("backup", "-out", "-")
	source.run("backup", "-out", location, "-tenant", "default")
	if at := harness.Metric(t, first, lastBackup); at != 0 {
		t.Fatalf("a backup that is unverified or of one tenant has counted: %v", at)
	}
	before := time.Now().Unix()
	source.run("backup", "-out", location)
	at := harness.Metric(t, first, lastBackup)
	if int64(at) < before-1 || int64(at) > time.Now().Unix() {
		t.Fatalf("the metric is %v after a backup at %d", at, before)
	}
	out, _, _ := first.Command("status")
	if !strings.Contains(out, "ago, at "+time.Unix(int64(at), 0).UTC().Format(time.RFC3339)) {
		t.Errorf("status does not show the backup:\n%s", out)
	}
	first.Terminate()
	second := harness.StartDev(t, "-data", dir)
	harness.Eventually(t, harness.StartTimeout, func() error {
		if got := harness.Metric(t, second, lastBackup); got != at {
			return fmt.Errorf("the metric is %v after a restart, want %v", got, at)
		}
		return nil
	})
}
