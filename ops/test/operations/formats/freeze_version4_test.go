//go:build freeze

package formats

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// recordVersion4 adds tenants with partitions and settings. The cluster with Badger also gets continuous backups.
func (r *recording) recordVersion4(out string) {
	for id, rule := range partitionRules() {
		run(r.T, r.coordinator, "tenant", "create", id, "-partition-by", rule)
	}
	run(r.T, r.coordinator, "tenant", "create", departed)
	keys := partitionedKeys()
	r.writeNames(byTenant, keys)
	r.writeNames(byTag, keys[:2])
	run(r.T, r.coordinator, "tenant", "set", byTag, "-audit")
	run(r.T, r.coordinator, "tenant", "set", byTenant, "-frozen", "-timeout", "1m")

	change := func() {
		r.writeNames(byTag, keys[2:])
		run(r.T, r.coordinator, "tenant", "delete", departed)
	}
	if r.stores.kind == withBadger {
		r.backUpContinuously(out, change)
	} else {
		change()
	}
}

// writeNames writes keys whose values are their names.
func (r *recording) writeNames(id string, keys []string) {
	for _, key := range keys {
		write := &pb.WriteKeyValueRequest{TenantId: id, Key: key, Value: []byte(key), Consistency: "all"}
		must.Value(r.client.WriteKeyValue(r.Context(), write))(r.T)
	}
}

// backUpContinuously writes a full backup before a change, and a minute backup after it.
func (r *recording) backUpContinuously(out string, change func()) {
	bucket := r.TempDir()
	backedUp := func(_ *harness.Process, line string) bool { return strings.Contains(line, "as of") }
	job := harness.Start(r.T, backedUp,
		"backup", "-addr", r.coordinator.GRPC, "-out", bucket+"/", "-every", "1m", "-keep", "30d")
	change()
	harness.Eventually(r.T, 3*time.Minute, job.Logged("minute: "))
	job.Terminate()

	manifests := must.Value(filepath.Glob(filepath.Join(bucket, "*-minute-*.json")))(r.T)
	manifest := string(must.Value(os.ReadFile(manifests[0]))(r.T))
	if !strings.Contains(manifest, `"sparse":true`) || !strings.Contains(manifest, `"dropped"`) {
		r.Fatalf("the minute backup omits no tenant, perhaps because a new hour has begun; try again: %s", manifest)
	}
	pack(r.T, bucket, filepath.Join(out, continuousArchive))
}
