package config

import (
	"strings"
	"testing"

	"github.com/pairdb/coordinator/rpc/auth"
)

const (
	provider  = "jwks_url = \"https://a/keys\"\nissuer = \"a\"\naudience = \"pairdb\"\n"
	nextBlock = "\n}\njwt {\n"
)

func TestEachClaimIsEnabledAloneAndInItsOwnBlock(t *testing.T) {
	for setting, want := range map[string]auth.ClaimNames{
		"tenant_claim": {Tenant: "x"}, "roles_claim": {Roles: "x"}, "grants_claim": {Grants: "x"},
	} {
		blocks := provider + setting + ` = "x"` + nextBlock + `jwks_file = "k"`
		got := mustParse(t, Source{}, minimal+"auth {\njwt {\n"+blocks+"\n}\n}\n").Auth
		if len(got) != 2 || got[0].Claims != want || got[1].Claims != (auth.ClaimNames{}) {
			t.Errorf("%s: got %+v", setting, got)
		}
	}
}

func TestMistakesWithAnIdentityProvider(t *testing.T) {
	const url, file = "jwks_url = \"https://a/keys\"\n", "jwks_file = \"k\"\n"
	const key = "key \"k\" {\nalgorithm = \"EdDSA\"\nfile = \"k\"\n}\n"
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
		{provider, "Missing subject or claim"},
		{file + monitor + `issuer = "a"`, "needs issuer and audience"},
		{file + "issuer = \"a\"\naudience = \"a\"", "Missing subject or claim"},
		{key + "issuer = \"a\"\naudience = \"a\"", "Missing subject or claim"},
		{key + monitor + `issuer = "a"`, "needs issuer and audience"},
		{provider + file, "Missing subject or claim"},
		{provider + monitor + nextBlock + provider + monitor, "Duplicate issuer"},
		{file + nextBlock + file, "Duplicate issuer"},
	} {
		got := mustFail(t, Source{}, minimal+"auth {\njwt {\n"+c.text+"\n}\n}\n").Error()
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %q", c.text, got, c.want)
		}
	}
}
