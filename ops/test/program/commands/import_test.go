//go:build ci || soak

package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestImportRedis(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	server := redistest.Start(t, redistest.Options{})
	if _, err := server.Do(t.Context(), "SET", "with-expiry", "live", "PXAT", 4102444800124); err != nil {
		t.Fatal(err)
	}
	c := dev.Client(client.Options{})
	file := "../../../internal/bulk/testdata/rdb/redis-7.0.15.rdb"
	for _, step := range []struct {
		args    []string
		out     string
		value   string
		expires int64
	}{
		{[]string{file}, "14 keys written, 0 kept", "soon", 4102444800123},
		{[]string{server.Addr()}, "0 keys written, 1 kept", "soon", 4102444800123},
		{[]string{"-overwrite", server.Addr()}, "1 key written, 0 kept", "live", 4102444800124},
		{[]string{file}, "0 keys written, 14 kept", "live", 4102444800124},
	} {
		out, stderr, code := dev.Command(append([]string{"import", "redis"}, step.args...)...)
		if code != 0 || !strings.HasPrefix(out, step.out) {
			t.Errorf("import %v: exit %d, %q, %q", step.args, code, out, stderr)
		}
		found, err := c.Read(t.Context(), client.ReadRequest{Key: "with-expiry"})
		if err != nil || string(found.Value) != step.value || found.ExpiresAt.UnixMilli() != step.expires {
			t.Errorf("after import %v: %q until %d, %v", step.args, found.Value, found.ExpiresAt.UnixMilli(), err)
		}
	}
	if out, _, _ := dev.Command("get", "binary"); out != "\x00\x01\xfe\xff" {
		t.Errorf("%q", out)
	}
}

func TestImportPairDB(t *testing.T) {
	t.Parallel()
	postgres := postgrestest.Start(t)
	url := postgres.Database(t)
	postgres.Administer(t, url,
		`CREATE TABLE tenants (tenant_id VARCHAR(255) PRIMARY KEY, replication_factor INTEGER NOT NULL, version BIGINT);
INSERT INTO tenants VALUES ('default', 3, 1), ('shop', 2, 1), ('blog', 3, 1);
GRANT SELECT ON tenants TO PUBLIC`)
	nodes, err := filepath.Glob("../../../internal/bulk/testdata/pairdb/*")
	if err != nil {
		t.Fatal(err)
	}
	dev := harness.StartDev(t)
	load := append([]string{"import", "pairdb"}, nodes...)
	out, stderr, code := dev.Command(load...)
	if code != 3 || !strings.Contains(stderr, "coordinator tenant create blog") {
		t.Errorf("without tenants: exit %d, %q, %q", code, out, stderr)
	}
	for _, want := range []string{"45 keys written, 0 kept", "0 keys written, 45 kept"} {
		out, stderr, code := dev.Command(append(load, "-tenants-from", url)...)
		if code != 0 || !strings.HasPrefix(out, want) {
			t.Errorf("exit %d, %q, %q, want %q", code, out, stderr, want)
		}
	}
	if out, _, _ := dev.Command("tenant", "get", "shop", "-json"); !strings.Contains(out, `"replication_factor": 2`) {
		t.Errorf("tenant shop: %s", out)
	}
	for key, want := range map[string]string{
		"shop/order:003": "second version", "blog/post:1:title": "a colon in the key",
	} {
		tenant, key, _ := strings.Cut(key, "/")
		if out, stderr, _ := dev.Command("get", "-tenant", tenant, key); out != want {
			t.Errorf("%s: %q %q, want %q", key, out, stderr, want)
		}
	}
}
