//go:build soak

package cli

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/process"
)

// TestTaggedReleaseHasAllPackages needs pip or Hatchling, npm, Helm and the network.
func TestTaggedReleaseHasAllPackages(t *testing.T) {
	dist := t.TempDir()
	version := process.Version()
	if out, err := makeRelease(t, dist, "TAG=v"+version).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	sums, err := os.ReadFile(filepath.Join(dist, "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"coordinator_" + version + "_" + runtime.GOOS + "_" + runtime.GOARCH,
		"pairdb-" + version + "-py3-none-any.whl",
		"pairdb-" + version + ".tgz",
		"pairdb-chart-" + version + ".tgz",
	} {
		content, err := os.ReadFile(filepath.Join(dist, name))
		line := fmt.Sprintf("%x  %s\n", sha256.Sum256(content), name)
		if err != nil || !strings.Contains(string(sums), line) {
			t.Errorf("%s: %v; the checksums are:\n%s", name, err, sums)
		}
	}
}

func TestOnlyATaggedReleaseNeedsItsPackages(t *testing.T) {
	tools := t.TempDir()
	if err := os.WriteFile(filepath.Join(tools, "helm"), []byte("#!/bin/sh\nexit 1\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	brokenHelm := "PATH=" + tools + string(os.PathListSeparator) + os.Getenv("PATH")

	for _, tag := range []string{"", "v" + process.Version()} {
		out, err := makeRelease(t, t.TempDir(), "TAG="+tag, "PACKAGES=chart", brokenHelm).CombinedOutput()
		if (err == nil) != (tag == "") || !strings.Contains(string(out), "\nthe package 'chart' was not built") {
			t.Errorf("the tag %q: %v\n%s", tag, err, out)
		}
	}
}
