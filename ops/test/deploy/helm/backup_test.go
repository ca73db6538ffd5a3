package helm

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// recipient is a public key of age.
const recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

// startBucket starts an S3 server, and returns the values with which a release backs up to it.
func (n *namespace) startBucket() (values string) {
	need(n.t, "rclone", "rclone")
	dir := n.t.TempDir()
	address := harness.FreeAddress(n.t)
	must.Succeed(n.t, os.Mkdir(filepath.Join(dir, "backups"), 0o700))
	harness.StartProgram(n.t, "rclone", func(_ *harness.Process, line string) bool {
		return strings.Contains(line, address)
	},
		"serve", "s3", dir, "--addr", address, "--auth-key", "nightly,secret", "--config", "")
	n.createSecret("s3", map[string]string{"AWS_ACCESS_KEY_ID": "nightly", "AWS_SECRET_ACCESS_KEY": "secret"})
	return fmt.Sprintf("\nbackup: {url: s3://backups/db/, secret: s3, recipients: [%s], env: {AWS_ENDPOINT_URL: %q}}",
		recipient, "http://"+address)
}

// backUp turns on the continuous backup, and waits for the first one.
func (r *running) backUp() {
	r.values += r.startBucket()
	must.Succeed(r.t, r.upgrade())
	r.await(func() error {
		if harness.Metric(r.t, r.first("coordinator"), "coordinator_last_backup_timestamp_seconds") == 0 {
			return errors.New("the cluster knows of no backup")
		}
		return nil
	})
}

func TestBackupIsContinuousUnlessScheduled(t *testing.T) {
	for values, want := range map[string]struct {
		flag string
		pods int32
	}{
		"backup: {url: 's3://b/'}":                           {"-every=1m", 1},
		"backup: {url: 's3://b/', every: 5m, suspend: true}": {"-every=5m", 0},
	} {
		all := render(t, values)
		spec := get[*appsv1.Deployment](t, all, "Deployment/backup").Spec
		args := spec.Template.Spec.Containers[0].Args
		if !slices.Contains(args, want.flag) || *spec.Replicas != want.pods || all["CronJob/backup"] != nil {
			t.Errorf("%s: %d pods with %q, among %v", values, *spec.Replicas, args, names(all))
		}
	}

	all := render(t, "backup: {url: 's3://b/', schedule: '@daily', keep: ''}")
	args := get[*batchv1.CronJob](t, all, "CronJob/backup").Spec.JobTemplate.Spec.Template.Spec.Containers[0].Args
	if slices.Contains(args, "-every=1m") || all["Deployment/backup"] != nil {
		t.Errorf("with a schedule: %q, among %v", args, names(all))
	}
	_, err := manifests(t, "backup: {url: 's3://b/', schedule: '@daily', every: 1m}")
	if err == nil || !strings.Contains(err.Error(), "exclude each other") {
		t.Errorf("with both: %v", err)
	}
}

// An upgrade replaces a CronJob only if the values say so.
func testNightlyBackupStays(n *namespace) {
	must.Succeed(n.t, n.upgrade("db", "backup: {url: 's3://b/', schedule: '@daily', suspend: true}"))
	for _, every := range []string{"", "1m"} {
		must.Succeed(n.t, n.upgrade("db", fmt.Sprintf("backup: {url: 's3://b/', every: %q, suspend: true}", every)))
		if jobs := fetch[batchv1.CronJobList](n, "batch:cronjobs").Items; (len(jobs) == 1) != (every == "") {
			n.t.Errorf("with every %q, there are %d CronJobs", every, len(jobs))
		}
	}
}
