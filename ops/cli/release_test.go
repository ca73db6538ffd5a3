//go:build ci || soak

package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/process"
)

// makeRelease returns the command "make release" for this platform.
func makeRelease(t *testing.T, dist string, variables ...string) *exec.Cmd {
	args := []string{"-C", "../..", "release", "DIST=" + dist, "PLATFORMS=" + runtime.GOOS + "/" + runtime.GOARCH}
	return exec.CommandContext(t.Context(), "make", append(args, variables...)...)
}

func TestReleaseRefusesAnotherTag(t *testing.T) {
	for _, tag := range []string{"v0.0.1", process.Version()} {
		out, err := makeRelease(t, t.TempDir(), "TAG="+tag).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "needs v"+process.Version()) {
			t.Errorf("the tag %s: %v\n%s", tag, err, out)
		}
	}
}

// TestRelease builds only the program.
func TestRelease(t *testing.T) {
	dist := filepath.Join(t.TempDir(), "dist")
	build := makeRelease(t, dist, "PACKAGES=", "TAG=v"+process.Version())
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	programs, _ := filepath.Glob(filepath.Join(dist, "coordinator_*"))
	if len(programs) != 1 {
		t.Fatalf("the release has the programs %q", programs)
	}
	info, err := os.Stat(programs[0])
	if err != nil {
		t.Fatal(err)
	}
	const usualBytes, alarmingGrowth = 67_000_000, 10_000_000
	if info.Size() > usualBytes+alarmingGrowth {
		t.Errorf("the program has grown from %d to %d bytes; if that is intended, raise usualBytes",
			usualBytes, info.Size())
	}

	compare := func(args ...string) {
		var want strings.Builder
		if code := Run(t.Context(), args, Env{Stdout: &want, Stderr: &want}); code != ExitDone || want.Len() == 0 {
			t.Errorf("%q: exit code %d, output %q", args, code, &want)
		}
		got, err := exec.CommandContext(t.Context(), programs[0], args...).CombinedOutput()
		if err != nil || string(got) != want.String() {
			t.Errorf("%q: %v; the release prints:\n%s\nwant:\n%s", args, err, got, &want)
		}
	}
	compare("-h")
	for _, c := range newInvocation(nil, Env{}).root().Commands {
		compare(c.Name, "-h")
		for _, sub := range c.Commands {
			compare(c.Name, sub.Name, "-h")
		}
	}
	for _, shell := range []string{"bash", "zsh", "fish", "pwsh"} {
		compare("completion", shell)
	}
	compare("--generate-shell-completion")
}
