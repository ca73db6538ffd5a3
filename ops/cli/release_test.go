//go:build ci || soak

package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// TestRelease runs "make release" for this platform. The release has build tags, and this test has none.
func TestRelease(t *testing.T) {
	dist := filepath.Join(t.TempDir(), "dist")
	build := exec.CommandContext(t.Context(), "make", "-C", "../..", "release", "DIST="+dist, "PLATFORMS="+runtime.GOOS+"/"+runtime.GOARCH)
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
	if limit := int64(50_000_000); info.Size() > limit {
		t.Errorf("the program has %d bytes, want at most %d; an excess of 10 MB or more means that a template or "+
			"reflect's MethodByName is reachable: search the output of go build -ldflags=-dumpdep for ReflectMethod", info.Size(), limit)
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
