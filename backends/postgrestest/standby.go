package postgrestest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// LaggingStandby makes a physical standby that receives nothing from now on. Promote kills
// the server, and promotes the standby at the server's address.
func (s *Server) LaggingStandby(tb testing.TB) (promote func()) {
	tb.Helper()
	standby := filepath.Join(s.dir, "standby")
	if _, err := run(s.credential, s.dir, filepath.Join(s.bin, "pg_basebackup"),
		"-d", s.url(admin, admin), "-D", standby, "--checkpoint=fast", "--no-sync", "--no-manifest"); err != nil {
		tb.Fatal(err)
	}
	return func() {
		tb.Helper()
		s.Kill(tb)
		if err := errors.Join(os.RemoveAll(s.data()), os.Rename(standby, s.data()),
			os.WriteFile(filepath.Join(s.data(), "standby.signal"), nil, 0o644)); err != nil {
			tb.Fatal(err)
		}
		s.Start(tb)
		if err := s.administer(admin, "SELECT pg_promote()"); err != nil {
			tb.Fatalf("promote the standby: %v", err)
		}
	}
}
