package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/config"
)

func TestFlagsThatWouldBeIgnoredAreRefused(t *testing.T) {
	t.Chdir(t.TempDir())
	const storage = "storage -id a -listen :1 -data d "
	for line, want := range map[string]string{
		"-config c.hcl version":                          `-config before "version"`,
		"-zone a " + storage:                             `-zone before "storage"`,
		"backup -keep 30d list dir":                      `-keep before "list"`,
		"backup -out f -every 1m -keep 1d":               "-every needs -out DIR/",
		"backup -out d/ -every 1m":                       "-every needs -keep",
		"backup -out d/ -every 59s -keep 1d":             "at least 1m",
		"backup -out d/ -every 1m -keep 1d -full":        "leave out -full",
		"backup -out d/ -keep 1m":                        "minutes or months",
		"backup -out d/ -keep 120m":                      "minutes or months",
		"backup -out d/ -keep 1m12h":                     "minutes or months",
		"restore -create=false f":                        "-merge has replaced",
		"backup list -tenant a dir":                      `unknown flag "-tenant"`,
		"backup -out f -tenant a -tenant b":              "-tenant is given more than once",
		"token -dev d -role admin -role backup":          "-role is given more than once",
		"import redis -db 1 -db 2 f":                     "-db is given more than once",
		"import pairdb -tenant a dir":                    "the tenant that the folders name",
		"load -max-errors=-1 f":                          "must not be negative",
		"restore -consistency all f":                     "always uses quorum",
		"restore -check -prefix p f":                     "leave out -prefix",
		storage + "-tls-client-names a":                  "needs -tls-client-ca",
		storage + "-join c:1 -virtual-nodes 5000":        "-virtual-nodes is 5000",
		storage + "-join c:99999":                        "-join",
		storage + "-join c:1 -advertise 10.0.0.256:7000": "-advertise",
		"certs -authority ca -role client a,b":           "no aliases",
		"certs -authority ca 10.0.0.256":                 "neither a DNS name nor an IP address",
		"certs -dev trial -hosts a,,b":                   "neither a DNS name nor an IP address",
	} {
		var said strings.Builder
		code := Run(t.Context(), strings.Fields(line), Env{
			Stdout: &said, Stderr: &said,
			Storage: func(context.Context, config.StorageProcess) error { return nil },
		})
		if code == ExitDone || !strings.Contains(said.String(), want) {
			t.Errorf("%s: exit %d, want a failure with %q:\n%s", line, code, want, &said)
		}
	}
}

func TestScriptsMayOverrideTheFlagsOfTheConnection(t *testing.T) {
	addr := newStore("k", "v").server().start(t)
	run(t, addr, "", "get", "-tenant", "a", "-tenant", "b", "-timeout", "1m", "-timeout", "2m", "k").
		expect(t, 0, "v", "")
}
