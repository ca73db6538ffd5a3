package cluster

import (
	"io"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestHarness_CrashKeepsExactlyTheSyncedPartOfALog(t *testing.T) {
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, closed := range []bool{false, true} {
		files := vfs.NewCrashableMem()
		var logs openLogs
		log, err := bufferingFS{files, &logs}.Create("1.log", vfs.WriteCategoryUnspecified)
		check(log, err)
		dir, err := files.OpenDir("/")
		check(dir, err)
		check(nil, dir.Sync())

		check(log.Write([]byte("synced")))
		check(nil, log.SyncData())
		check(log.Write([]byte(", and lost")))
		if closed {
			check(nil, log.Close())
		}

		survivor, err := logs.crashClone(files).Open("1.log")
		check(survivor, err)
		if got, err := io.ReadAll(survivor); err != nil || string(got) != "synced" {
			t.Errorf("closed %t: the log has %q, %v, want only the synced part", closed, got, err)
		}
	}
}
