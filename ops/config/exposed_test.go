package config

import (
	"strings"
	"testing"
)

const (
	serverTLS = "server {\n tls {\n cert_file = \"c\"\n key_file = \"k\"\n }\n}\n"
	mutualTLS = "server {\n tls {\n cert_file = \"c\"\n key_file = \"k\"\n client_ca_file = \"a\"\n }\n}\n"
	jwtAuth   = "auth {\n jwt {\n jwks_file = \"k\"\n }\n}\n"
)

func TestAddressesThatOthersReachNeedTLSAndTokens(t *testing.T) {
	for _, dev := range []bool{false, true} {
		for _, c := range []struct{ listen, text, missing string }{
			{"127.0.0.1:0", "", ""},
			{"[::1]:0", "", ""},
			{"localhost:0", "", ""},
			{"0.0.0.0:0", "", "server { tls { ... } } and auth { ... };"},
			{":0", "", "server { tls { ... } } and auth { ... };"},
			{"10.0.0.1:0", "", "server { tls { ... } } and auth { ... };"},
			{"0.0.0.0:0", jwtAuth, "server { tls { ... } };"},
			{"0.0.0.0:0", serverTLS, "auth { ... };"},
			{"0.0.0.0:0", mutualTLS, "auth { ... };"},
			{"0.0.0.0:0", serverTLS + jwtAuth, ""},
		} {
			src := Source{Dev: dev, Flags: Flags{Listen: c.listen}}
			if c.missing == "" {
				if got := mustParse(t, src, minimal+c.text); len(got.Warnings) > 0 {
					t.Errorf("%s: warnings %q", c.listen, got.Warnings)
				}
				continue
			}
			got := mustFail(t, src, minimal+c.text).Error()
			if !strings.HasPrefix(got, "flag -listen: Missing "+c.missing) ||
				!strings.Contains(got, "insecure = true") {
				t.Errorf("%s: %s", c.listen, got)
			}
			src.Flags.Insecure = true
			for _, allowed := range []*Config{
				mustParse(t, src, minimal+c.text),
				mustParse(t, Source{Dev: dev, Flags: Flags{Listen: c.listen}}, "insecure = true\n"+minimal+c.text),
			} {
				if !allowed.Insecure || len(allowed.Warnings) != 1 ||
					!strings.Contains(allowed.Warnings[0], "insecure = true") {
					t.Errorf("%s: warnings %q", c.listen, allowed.Warnings)
				}
			}
		}
	}
}

// The fault is shown where the file names the address.
func TestExposedAddressIsShownInTheFile(t *testing.T) {
	got := mustFail(t, Source{Path: "my.hcl"}, "server {\n  listen = \"0.0.0.0:50051\"\n}\n"+minimal).Error()
	if !strings.HasPrefix(got, "my.hcl:2,12-27: Missing server { tls { ... } } and auth { ... }; "+
		"Listening on the non-loopback address 0.0.0.0:50051 requires TLS and authentication.") ||
		!strings.HasSuffix(got, "\n     2 | listen = \"0.0.0.0:50051\"") {
		t.Error(got)
	}
}

// Health and metrics are public. Package process protects the rest.
func TestOpsAddressIsExempt(t *testing.T) {
	for _, dev := range []bool{false, true} {
		mustParse(t, Source{Dev: dev, Flags: Flags{OpsListen: "0.0.0.0:0"}}, minimal)
	}
}

func TestDefaultAddressesAreLocal(t *testing.T) {
	c := mustParse(t, Source{}, minimal)
	if c.Server.Listen != "127.0.0.1:50051" || c.Metrics.Listen != "127.0.0.1:9090" {
		t.Errorf("%s, %s", c.Server.Listen, c.Metrics.Listen)
	}
}
