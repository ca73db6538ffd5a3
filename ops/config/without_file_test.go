package config

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func hostsOfStores(name string) (string, bool) {
	value, ok := map[string]string{"DATABASE_HOST": "db", "REDIS_HOST": "cache"}[name]
	return value, ok
}

func TestWithoutFileNoDataIsLocal(t *testing.T) {
	c := must.Value(Load(Source{Env: hostsOfStores, Flags: Flags{Insecure: true}}))(t)
	if c.EmbeddedNodes != 0 || c.Metadata.Postgres == nil || c.Idempotency.Redis == nil {
		t.Errorf("got %+v", c)
	}
	if c.Server.Listen != "0.0.0.0:50051" || c.NodeID != coord.AutoNodeID {
		t.Errorf("%s listens on %s", c.NodeID, c.Server.Listen)
	}
}

func TestWithoutFileNothingIsExposedByAccident(t *testing.T) {
	for _, src := range []Source{
		{},
		{Flags: Flags{Listen: ":1"}},
		{Flags: Flags{Listen: "127.0.0.1:1", HTTPListen: ":2"}},
		{Flags: Flags{Insecure: true}, Path: "forgotten.hcl"},
	} {
		src.Env = hostsOfStores
		if _, err := Load(src); err == nil {
			t.Errorf("%q with %+v is accepted", src.Path, src.Flags)
		}
	}
}

func TestFolderOfAnotherUserHasARemedy(t *testing.T) {
	err := explainUnreadable(Source{}, fs.ErrPermission)
	if want := fmt.Sprintf("chown -R %d FOLDER", os.Getuid()); !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %q, want %q", err, want)
	}
}
