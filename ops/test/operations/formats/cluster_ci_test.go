//go:build ci || soak

package formats

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestClusterWithPostgresAndRedis(t *testing.T) { testCluster(t, withRedis) }

func TestOldClusterInPostgresIsRefusedAndUnchanged(t *testing.T) { testRefusal(t, withRedis) }

// The operator has changed the configuration, and upgraded without switching stores in release 0.3.0.
func TestRecordsInPostgresAreNotGivenUpSilently(t *testing.T) {
	t.Parallel()
	s := emptyStores(t, withPostgres, unpack(t, filepath.Join(releases, "0.3.0", withPostgres+".zip")))
	s.load(t)
	s.upgrade(t)
	coordinator := s.startCluster(t)
	client := coordinator.Dial()

	const advice = "coordinator idempotency switch -discard-records"
	_, err := client.IncrementKeyValue(t.Context(), incrementOnce())
	if harness.ReasonOf(err) != "IDEMPOTENCY_UNAVAILABLE" {
		t.Errorf("a repeated increment: %v", err)
	}
	harness.Eventually(t, harness.StartTimeout, coordinator.Logged(advice))
	if _, said, code := coordinator.Command("idempotency", "switch"); code == 0 || !strings.Contains(said, advice) {
		t.Errorf("a switch: exit code %d: %s", code, said)
	}
	wantEntries(t, client, atCrash)

	run(t, coordinator, "idempotency", "switch", "-discard-records")
	must.Value(client.IncrementKeyValue(t.Context(), incrementOnce()))(t)
}
