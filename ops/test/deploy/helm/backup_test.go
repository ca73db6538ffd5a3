package helm

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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

// backUp runs the CronJob now, as "kubectl create job --from" does.
func (r *running) backUp() {
	job, err := json.Marshal(batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: "first-backup"},
		Spec:       fetch[batchv1.CronJob](r.namespace, "batch:cronjobs/db-backup").Spec.JobTemplate.Spec,
	})
	must.Succeed(r.t, err)
	r.create(r.t, r.path("batch:jobs"), string(job))
	if out, err := r.finish(r.pods("db", "backup", 1)[0]); err != nil {
		r.t.Fatalf("%v\n%s", err, out)
	}
	eventually(r.t, func() error {
		if harness.Metric(r.t, r.coordinator, "coordinator_last_backup_timestamp_seconds") == 0 {
			return errors.New("the cluster knows of no backup")
		}
		return nil
	})
}
