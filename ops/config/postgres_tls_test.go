package config

import (
	"reflect"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/certs"
)

func TestFilesOfPostgresAreListed(t *testing.T) {
	for setting, want := range map[string]certs.Files{
		`tls { ca_file = "/ca.pem" }`:                            {CA: "/ca.pem"},
		`url = "postgres://u@db/d?sslcert=/c.pem&sslkey=/k.pem"`: {Cert: "/c.pem", Key: "/k.pem"},
	} {
		c := mustParse(t, Source{Dev: true}, "metadata \"postgres\" {\n"+setting+"\n}")
		if got := c.Metadata.Postgres.TLS(); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v", setting, got)
		}
	}
}
