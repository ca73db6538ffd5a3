package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestDriverReadsAnAppendedParameter(t *testing.T) {
	const name = "a b+c&d=%@?#/é"
	for _, rest := range []string{"", "/", "/d", "/d?", "/d?options=a+b", "/d?dbname=d&"} {
		address := WithParameter("postgres://u:p@h1:1,h2:2"+rest, "dbname", name)
		c := must.Value(parseAddress(address))(t).ConnConfig
		last := c.Fallbacks[len(c.Fallbacks)-1]
		if c.Database != name || Parameters(address)["dbname"] != name || c.Host != "h1" || last.Port != 2 {
			t.Errorf("%s leads to %q at %s, and the last port is %d", address, c.Database, c.Host, last.Port)
		}
	}
}

func TestPasswordBesideTheURLWins(t *testing.T) {
	o := Options{URL: "postgres://u:old@h/d", Password: secret.New("new")}
	c := must.Value(parseAddress(o.URL))(t).ConnConfig
	must.Succeed(t, o.settings().renewCredentials(c))
	if c.Password != "new" {
		t.Errorf("the password is %q", c.Password)
	}
}

func TestFileThatCannotBeUsedIsNamed(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "my file.pem")
	must.Succeed(t, os.WriteFile(empty, nil, 0o600))
	for _, path := range []string{empty, empty + ".absent"} {
		const address = "postgres://u:s3cret@h/d?sslmode=verify-full"
		for _, with := range []string{
			WithParameter(address, "sslrootcert", path),
			WithParameter(WithParameter(address, "sslcert", path), "sslkey", path),
		} {
			_, err := parseAddress(with)
			if text := fmt.Sprint(err); !strings.Contains(text, path) || strings.Contains(text, "s3cret") {
				t.Errorf("%s: %v", with, err)
			}
		}
	}
}
