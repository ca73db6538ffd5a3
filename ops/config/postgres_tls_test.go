package config

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/certs"
)

func TestFilesOfPostgresAreListed(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coordinator.hcl")
	if err := os.WriteFile(file, []byte(`
node_id = "auto"
metadata "postgres" {
  url = "postgres://user@db/metadata"
  tls { ca_file = "/ca.pem" }
}
idempotency "postgres" {
  url = "postgres://user@db/idempotency?sslcert=/client.pem&sslkey=/key.pem"
}`), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := Load(Source{Path: file, Env: func(string) (string, bool) { return "", false }})
	if err != nil {
		t.Fatal(err)
	}
	want := []certs.Files{{CA: "/ca.pem"}, {Cert: "/client.pem", Key: "/key.pem"}}
	if got := c.PostgresTLS(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}
