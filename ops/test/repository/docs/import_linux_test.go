//go:build ci || soak

package docs

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const exports = "../../../../testdata/exports"

// convert runs the commands of the page "Import" that read the file name, which gets the content of a real export.
// convert returns what the commands have printed, and the sorted dump of their tenant.
func convert(t *testing.T, export, name string) (output string, dump []string, err error) {
	t.Helper()
	need(t, "jq", "--version")
	dev := harness.StartDev(t)
	dev.Run("tenant", "create", "shop")
	dir := t.TempDir()
	must.Succeed(t, os.WriteFile(filepath.Join(dir, name), []byte(readText(t, filepath.Join(exports, export))), 0o600))

	script := "export COORDINATOR_ADDR=" + dev.GRPC + "\n"
	for paragraph := range strings.SplitSeq(readText(t, "../../../docs/operations/import.md"), "\n\n") {
		if strings.HasPrefix(paragraph, "    jq ") && strings.Contains(paragraph, name) {
			script += paragraph + " || exit\n"
		}
	}
	commands := startShell(t, dir, script)
	err = commands.Wait()
	return commands.output(), slices.Sorted(strings.Lines(dev.Run("dump", "-tenant", "shop"))), err
}

func expectRecords(t *testing.T, dump []string, want ...string) {
	t.Helper()
	if got := strings.Join(dump, ""); got != strings.Join(want, "\n")+"\n" {
		t.Errorf("the tenant has:\n%swant:\n%s", got, strings.Join(want, "\n"))
	}
}

func TestKeysOfEtcdArriveExceptThoseWithALease(t *testing.T) {
	t.Parallel()
	output, dump, err := convert(t, "etcd.json", "etcd.json")
	if err != nil || !strings.HasSuffix(output, "\n/services/web-1\n") {
		t.Errorf("%v, want the key with a lease at the end of:\n%s", err, output)
	}
	expectRecords(t, dump,
		`{"key":"/binary/value","value_base64":"AP/+"}`,
		`{"key":"/config/empty","value":""}`,
		`{"key":"/config/greeting","value":"grüß \"dich\"\n"}`,
		`{"key":"/config/host","value":"db1"}`,
		`{"key_base64":"L2JpbmFyeS9rZXn/","value":"text"}`)
}

func TestKeysOfConsulArriveExceptFolders(t *testing.T) {
	t.Parallel()
	for export, locks := range map[string][]string{
		"consul.json":     {`{"key":"services/leader","value":"web-1"}`},
		"consul-api.json": nil,
	} {
		output, dump, err := convert(t, export, export)
		if err != nil {
			t.Errorf("%s: %v\n%s", export, err, output)
		}
		expectRecords(t, dump, append([]string{
			`{"key":"binary/value","value_base64":"AP/+"}`,
			`{"key":"config/empty","value":""}`,
			`{"key":"config/flagged","value":"x"}`,
			`{"key":"config/greeting","value":"grüß \"dich\"\n"}`,
			`{"key":"config/host","value":"db1"}`,
		}, locks...)...)
	}
}

func TestKeysThatConsulHasRenamedStopTheConversion(t *testing.T) {
	t.Parallel()
	output, dump, err := convert(t, "consul-binary-keys.json", "consul.json")
	if err == nil || !strings.Contains(output, "was not UTF-8") || len(dump) > 0 {
		t.Errorf("%v, with the keys %q:\n%s", err, dump, output)
	}
}
