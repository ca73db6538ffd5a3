package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestHelpListsEveryTarget(t *testing.T) {
	makefile, err := os.ReadFile("../../../../Makefile")
	must.Succeed(t, err)
	help, err := exec.Command("make", "-C", "../../../..", "help").Output()
	must.Succeed(t, err)
	for _, target := range regexp.MustCompile(`(?m)^([a-z][a-z0-9-]*):`).FindAllStringSubmatch(string(makefile), -1) {
		if !strings.Contains("\n"+string(help), "\n"+target[1]+" ") {
			t.Errorf("make help lacks %s; describe the target after ##", target[1])
		}
	}
}

// The scripts find almost no programs here, so they cannot install anything, even as root.
func TestScriptsSayInOneLineWhatToInstall(t *testing.T) {
	const run, install = "../../../../.ci/run", "../../clients/thirdparty/install.sh"
	for _, c := range []struct{ command, uid, want string }{
		{run, "1000", "go .*micromamba; .*apt-get install .*chromium .*php-cli .*"},
		{run + " soak", "1000", ".*micromamba; .*mediawiki .*"},
		{run, "0", "go .*micromamba"},
		{install, "1000", "npm micromamba; .*php-cli .*"},
	} {
		bin := t.TempDir()
		for _, name := range []string{"bash", "dirname"} {
			path, err := exec.LookPath(name)
			must.Succeed(t, err)
			must.Succeed(t, os.Symlink(path, filepath.Join(bin, name)))
		}
		for name, body := range map[string]string{"id": "echo " + c.uid, "apt-get": "exit 1", "cmp": "exit 1"} {
			must.Succeed(t, os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+body+"\n"), 0o700))
		}
		cmd := exec.Command("bash", strings.Fields(c.command)...)
		cmd.Env = []string{"PATH=" + bin, "HOME=" + t.TempDir()}
		out, err := cmd.CombinedOutput()
		if err == nil || !regexp.MustCompile("^First put on PATH: "+c.want+"\n$").Match(out) {
			t.Errorf("%s as user %s: %v, want one line with %q:\n%s", c.command, c.uid, err, c.want, out)
		}
	}
}
