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
)

// save writes the files of the servers. Idempotency records lose their expiry.
func (s *stores) save(t *testing.T) {
	if s.database != "" {
		s.execute(t, "UPDATE identities SET host = 'host'; UPDATE leases SET ends = '2000-01-01'")
		dump := must(exec.Command("pg_dump", "--inserts", "--no-owner", "--no-privileges", "--no-comments", s.database).Output())(t)
		// Commands of psql and settings differ between versions of Postgres.
		check(t, os.WriteFile(s.path(postgresFile), regexp.MustCompile(`(?m)^(\\|SET |--).*\n`).ReplaceAll(dump, nil), 0o644))
	}
	if s.redis != nil {
		var records []redisRecord
		for _, key := range must(s.redis.Do(t.Context(), "KEYS", "*"))(t).([]any) {
			records = append(records, redisRecord{[]byte(key.(string)), []byte(must(s.redis.Do(t.Context(), "GET", key))(t).(string))})
		}
		writeJSON(t, s.path(redisFile), records)
	}
}

// prolongBadger writes the records again, with a longer TTL than a configuration may have.
// No coordinator may be running.
func (s *stores) prolongBadger(t *testing.T, keyspace string) {
	short := filepath.Join(t.TempDir(), badgerDir)
	check(t, os.Rename(s.path(badgerDir), short))
	from := must(badger.OpenIdempotency(badger.IdempotencyOptions{Dir: short}))(t)
	defer from.Close()
	to := must(badger.OpenIdempotency(badger.IdempotencyOptions{Dir: s.path(badgerDir), TTL: 150 * 365 * 24 * time.Hour}))(t)
	for key, idempotencyKey := range map[string]string{once: writeOnce().IdempotencyKey, counter: incrementOnce().IdempotencyKey} {
		request := coord.IdempotentRequest{Tenant: keyspace, Key: key, IdempotencyKey: idempotencyKey}
		r := must(from.Reserve(t.Context(), request, coord.Fingerprint{}, coord.AttemptID{}, time.Minute))(t)
		must(to.Reserve(t.Context(), request, r.Fingerprint, r.Attempt, time.Minute))(t)
		must(to.AssignVersion(t.Context(), request, r.Fingerprint, r.Attempt, r.Version, r.Response))(t)
		check(t, to.Complete(t.Context(), request, r.Version, r.Level))
	}
	check(t, to.Close())
}

func writeJSON(t *testing.T, path string, value any) {
	check(t, os.WriteFile(path, must(json.MarshalIndent(value, "", "\t"))(t), 0o644))
}
