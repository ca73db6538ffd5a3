//go:build freeze

package formats

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// save writes the files of the servers. Idempotency records lose their expiry.
func (s *stores) save(t *testing.T) {
	if s.database != "" {
		s.execute(t, "UPDATE identities SET host = 'host'; UPDATE leases SET ends = '2000-01-01'")
		dump := must.Value(exec.Command("pg_dump", "--inserts", "--no-owner", "--no-privileges", "--no-comments",
			s.database).Output())(t)
		// Commands of psql and settings differ between versions of Postgres.
		must.Succeed(t, os.WriteFile(s.path(postgresFile),
			regexp.MustCompile(`(?m)^(\\|SET |--).*\n`).ReplaceAll(dump, nil), 0o644))
	}
	if s.redis != nil {
		var records []redisRecord
		for _, key := range must.Value(s.redis.Do(t.Context(), "KEYS", "*"))(t).([]any) {
			records = append(records, redisRecord{
				[]byte(key.(string)), []byte(must.Value(s.redis.Do(t.Context(), "GET", key))(t).(string)),
			})
		}
		writeJSON(t, s.path(redisFile), records)
	}
}

// prolongBadger writes the records again, with a longer TTL than a configuration may have.
// No coordinator may be running.
func (s *stores) prolongBadger(t *testing.T, keyspace string) {
	short := filepath.Join(t.TempDir(), badgerDir)
	must.Succeed(t, os.Rename(s.path(badgerDir), short))
	from := must.Value(badger.OpenIdempotency(badger.IdempotencyOptions{Dir: short}))(t)
	defer from.Close()
	to := must.Value(badger.OpenIdempotency(badger.IdempotencyOptions{
		Dir: s.path(badgerDir), TTL: 150 * 365 * 24 * time.Hour,
	}))(t)
	for key, idempotencyKey := range map[string]string{
		once: writeOnce().IdempotencyKey, counter: incrementOnce().IdempotencyKey,
	} {
		request := coord.IdempotentRequest{Tenant: keyspace, Key: key, IdempotencyKey: idempotencyKey}
		r := must.Value(from.Reserve(t.Context(), request, coord.Fingerprint{}, coord.AttemptID{}, time.Minute))(t)
		must.Value(to.Reserve(t.Context(), request, r.Fingerprint, r.Attempt, time.Minute))(t)
		must.Value(to.AssignVersion(t.Context(), request, r.Fingerprint, r.Attempt, r.Version, r.Response))(t)
		must.Succeed(t, to.Complete(t.Context(), request, r.Version, r.Level))
	}
	must.Succeed(t, to.Close())
}

func writeJSON(t *testing.T, path string, value any) {
	must.Succeed(t, os.WriteFile(path, must.Value(json.MarshalIndent(value, "", "\t"))(t), 0o644))
}
