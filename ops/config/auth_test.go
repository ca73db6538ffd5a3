package config

import (
	"strings"
	"testing"
)

func TestMistakesWithAnIdentityProvider(t *testing.T) {
	const url, file = "jwks_url = \"https://a/keys\"\n", "jwks_file = \"k\"\n"
	const monitor = "subject \"a\" { roles = [\"monitor\"] }\n"
	for _, c := range []struct{ text, want string }{
		{url + `issuer = "a"`, "needs issuer and audience"},
		{url + `audience = "a"`, "needs issuer and audience"},
		{`jwks_url = "http://a/keys"`, "want https"},
		{file + `jwks_ca_file = "a"`, "Missing jwks_url"},
		{file + `subject "a" {}`, "Incomplete subject"},
		{file + `subject "" { roles = ["admin"] }`, "Incomplete subject"},
		{file + `subject "a" { roles = ["root"] }`, "Invalid roles"},
		{file + `subject "a" { grants = ["shop"] }`, "Invalid grants"},
		{file + monitor + monitor, "Duplicate subject"},
	} {
		got := mustFail(t, Source{}, minimal+"auth {\njwt {\n"+c.text+"\n}\n}\n").Error()
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %q", c.text, got, c.want)
		}
	}
}
