package formats

import (
	"path/filepath"
	"strings"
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
		if hasVersion6(release) {
			wantIndex(t, dev)
		}
		if hasVersion7(release) {
			wantVersion7(t, dev)
		}
		if hasVersion8(release) {
			wantPolls(t, dev)
			wantRestoredRevocation(t, dev.Dial())
		}
		wantNewestTerms(t, dev)
	})
}

func TestEncryptedBackupsAreRestored(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		dev := harness.StartDev(t)
		bucket := unpack(t, filepath.Join(release, bucketArchive))
		run(t, dev, "restore", bucket+"/", "-identity", filepath.Join(bucket, identityFile))
		wantEntries(t, dev.Dial(), inIncrementalBackup)
	})
}

// wantNewChain backs up the upgraded cluster that has written a release's backups.
func wantNewChain(t *testing.T, coordinator *harness.Process, release string) {
	bucket := unpack(t, filepath.Join(release, bucketArchive))
	file := filepath.Join(t.TempDir(), "next")
	since := []string{"backup", "-out", file, "-since", filepath.Join(release, incrementalBackup)}
	output := run(t, coordinator, since...)
	if !strings.Contains(output, "making a full backup") || strings.Contains(output, "another cluster") {
		t.Errorf("the next file: %s", output)
	}
	for _, incremental := range []bool{false, true} {
		output := run(t, coordinator, "backup", "-out", bucket+"/")
		if strings.Contains(output, "changed since") != incremental || !strings.Contains(output, "as of") {
			t.Errorf("the next backup in the bucket: %s", output)
		}
	}
	run(t, coordinator, "restore", "-check", bucket+"/") // Only the new chain can be read without an identity.
}

func run(t *testing.T, coordinator *harness.Process, args ...string) (output string) {
	t.Helper()
	stdout, stderr, code := coordinator.Command(args...)
	if code != 0 {
		t.Fatalf("%v: exit code %d\n%s%s", args, code, stdout, stderr)
	}
	return stdout + stderr
}
