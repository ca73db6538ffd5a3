package frozen

import (
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

const (
	fullBackup        = "full.backup"
	incrementalBackup = "incremental.backup"
	// The archive has the same two backups as a bucket would: encrypted, and with manifests.
	bucketArchive = "bucket.zip"
	identityFile  = "identity.txt" // in that archive
)

func TestBackupsAreRestored(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		dev := harness.StartDev(t)
		full := filepath.Join(release, fullBackup)
		run(t, dev, "restore", full)
		wantEntries(t, dev.Dial(), inFullBackup)
		run(t, dev, "restore", full, filepath.Join(release, incrementalBackup))
		wantEntries(t, dev.Dial(), inIncrementalBackup)
	})
}

func TestEncryptedBackupsAreRestored(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		dev, bucket := harness.StartDev(t), unpack(t, filepath.Join(release, bucketArchive))
		run(t, dev, "restore", bucket+"/", "-identity", filepath.Join(bucket, identityFile))
		wantEntries(t, dev.Dial(), inIncrementalBackup)
	})
}

func run(t *testing.T, coordinator *harness.Process, args ...string) (output string) {
	t.Helper()
	stdout, stderr, code := coordinator.Command(args...)
	if code != 0 {
		t.Fatalf("%v: exit code %d\n%s%s", args, code, stdout, stderr)
	}
	return stdout + stderr
}
