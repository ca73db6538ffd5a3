// Package formats checks that this build reads what every release has written, and keeps its
// .proto files compatible. The files of each release are in testdata/releases, and never change.
// `make freeze` adds those of the current one.
package formats

import (
	"archive/zip"
	"encoding/json"
	"log"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

const releases = "../../../../testdata/releases"

// firstRelease has cluster version 1, and so lacks the cluster store, snapshots and receipts that outlast a day.
const firstRelease = "0.1.0"

func TestMain(m *testing.M) {
	if err := reserveFrozenAddresses(); err != nil {
		log.Fatal(err)
	}
	os.Exit(harness.Main(m))
}

// eachRelease runs a test with the directory of each release, except those named. The quick tier has the first
// release and the last two.
func eachRelease(t *testing.T, test func(t *testing.T, release string), except ...string) {
	entries, err := os.ReadDir(releases)
	if err != nil || len(entries) == 0 {
		t.Fatalf("no releases: %v", err)
	}
	for i, entry := range entries {
		if slices.Contains(except, entry.Name()) {
			continue
		}
		t.Run(entry.Name(), func(t *testing.T) {
			if i > 0 && i < len(entries)-2 {
				tier.Long(t)
			}
			test(t, filepath.Join(releases, entry.Name()))
		})
	}
}

// unpack returns a temporary directory with the files of an archive.
func unpack(t *testing.T, path string) string {
	archive := must.Value(zip.OpenReader(path))(t)
	dir := t.TempDir()
	defer archive.Close()
	must.Succeed(t, os.CopyFS(dir, archive))
	return dir
}

func readJSON[T any](t *testing.T, path string) (value T) {
	must.Succeed(t, json.Unmarshal(must.Value(os.ReadFile(path))(t), &value))
	return value
}
