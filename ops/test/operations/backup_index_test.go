package operations_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// formats returns the formats of a backup's data and of its manifest.
func (s *chainSite) formats(m *archive.Manifest) string {
	data, err := os.ReadFile(s.store.Path(m.DataObject()))
	s.Must(err)
	manifest, err := os.ReadFile(s.store.Path(m.Name + archive.ManifestSuffix))
	s.Must(err)
	return fmt.Sprintf("%d %c", data[len("PairDBbk")], manifest[len(`{"format":`)])
}

func TestBackup_RestoreOfATenantReadsOnlyItsParts(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.create(3, "shop")
		s.add("first", "shop")
		s.expect("formats of a full backup", s.formats(s.backUp(false)), "8 7")
		s.add("second", "shop")
		s.backUp(true)

		// The tenant is not in the last backup, whose data therefore does not matter.
		s.Put("k", "v")
		last := s.backUp(true)
		s.Must(os.WriteFile(s.store.Path(last.DataObject()), make([]byte, last.Size), 0o600))
		want := s.state()
		s.remove("shop")
		opts := restore.Options{Tenant: "shop"}
		_, err := restore.Run(s.Context(), s.conn, []string{s.store.Path("")}, opts, progress.Silent{})
		s.Must(err)
		s.expect("restored state", s.state(), want)

		if _, err := restore.Check(s.Context(), []string{s.store.Path("")}, opts, progress.Silent{}); err == nil {
			s.Errorf("the check has overlooked the damage")
		}
	})
}

func TestBackup_MinuteBackupDoesNotGrowWithIdleTenants(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		minuteBytes := func() int64 {
			s.backUp(false)
			s.Put("k", "v")
			m := s.backUp(true)
			manifest, err := os.Stat(s.store.Path(m.Name + archive.ManifestSuffix))
			s.Must(err)
			return m.Size + manifest.Size()
		}
		alone := minuteBytes()
		const idle = 50
		for i := range idle {
			s.create(3, fmt.Sprint("idle-", i))
		}
		// Some numbers in the files vary in length, but by less than two bytes for each tenant.
		if beside := minuteBytes(); beside >= alone+2*idle {
			s.Errorf("%d bytes beside idle tenants, and %d without them", beside, alone)
		}
	})
}
