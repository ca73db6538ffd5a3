//go:build ci || soak

package commands

import (
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestQueryAndIndexCommands(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t, "-log-level", "debug")
	p.Run("put", "order/1", `{"status":"classified","cents":100}`)
	p.Run("put", "order/2", `{"status":"classified","cents":5000}`)
	prints := func(want string, args ...string) {
		t.Helper()
		if out, said, _ := p.Command(args...); out != want {
			t.Errorf("%q prints %q and %q, want %q", args, out, said, want)
		}
	}

	dearest := []string{"query", "order/", `status="classified"`, "-order-by", "cents", "-reverse", "-limit", "1"}
	p.Expect(1, "coordinator index create -tenants default order/ status cents", dearest...)
	for range 2 {
		p.Expect(0, "usable", "index", "create", "-tenants", "*", "order/", "status", "cents")
	}
	prints("order/2\t"+`{"status":"classified","cents":5000}`+"\n", dearest...)
	prints("1\n", "query", "order/", "cents>=5000", "cents<6e3", "-scan", "-count")
	prints("2\n", "query", "order/", `status in ["a=b", "classified"]`, "-count", "-json")
	p.Expect(2, "text needs quotes", "query", "order/", "status=classified")
	p.Expect(2, "twice", "query", "order/", "cents=1", "cents=2")
	p.Expect(2, "comma", "index", "create", "-tenants", "*", "order/", "status,cents")
	p.Expect(0, "100 %", "index", "list")

	harness.Eventually(t, harness.StartTimeout, p.Logged(`index="order/ status cents" visited=`))
	if strings.Contains(p.Output(), "classified") {
		t.Error("the log has a value")
	}

	p.Expect(1, "INDEX_NOT_FOUND", "index", "delete", "-tenants", "*", "order/", "status")
	p.Run("index", "delete", "-tenants", "*", "order/", "status", "cents")
	p.Expect(1, "INDEX_NOT_FOUND", dearest...)
}
