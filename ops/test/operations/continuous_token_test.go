package operations_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/auth"
)

func TestBackup_JobFollowsItsTokenFile(t *testing.T) {
	keys := t.TempDir()
	file := filepath.Join(t.TempDir(), "token")
	renew := func() { // Each token lasts for only one more backup.
		token, _, err := certs.Sign(keys, certs.Token{Roles: []string{auth.BackupRole}, TTL: 90 * time.Second})
		must.Succeed(t, err)
		must.Succeed(t, os.WriteFile(file+".new", []byte(token), 0o600))
		must.Succeed(t, os.Rename(file+".new", file))
	}
	verifier := func() *auth.Verifier {
		renew()
		v, err := auth.New(auth.Options{Keys: []auth.Key{
			{ID: certs.DevTokenKeyID, Algorithm: certs.TokenAlgorithm, File: filepath.Join(keys, "token.pem")},
		}})
		must.Succeed(t, err)
		return v
	}

	atJobSiteWithTokens(t, cluster.Config{}, verifier, func(s *jobSite) {
		ctx, stop := context.WithCancel(s.Context())
		defer stop()
		log := make(lines, 100)
		ended := make(chan error, 1)
		time.Sleep(5 * time.Second) // The coordinator connects to all nodes.
		go func() {
			ended <- s.command(ctx, log, "backup", "-out", s.place, "-every", "1m", "-keep", "30d", "-token-file", file)
		}()
		s.expectBackup(log, "full")
		for range 3 {
			renew()
			s.expectBackup(log, "minute")
		}
		stop()
		s.Must(<-ended)
	})
}
