package parity

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// updatedAt returns the time of the last write of the key k, and checks that all kinds of reads agree on it.
func (c *httpClient) updatedAt() time.Time {
	t := c.site.t
	response, err := c.open("HEAD", tenantPath+"/keys/k", "")
	must.Succeed(t, err)
	response.Body.Close()
	ms, err := strconv.ParseInt(response.Header.Get("PairDB-Updated-At-Ms"), 10, 64)
	must.Succeed(t, err)

	for _, read := range []struct{ method, path, body string }{
		{"GET", "/keys?include_metadata=true", ""},
		{"GET", "/keys?include_metadata=true&include_values=true", ""},
		{"POST", "/batch/read", `{"keys":["k"]}`},
		{"POST", "/batch/calls", `{"calls":[{"op":"get","key":"k"}]}`},
		{"POST", "/transactions", `{"then":[{"kind":"KIND_READ","key":"k"}]}`},
		{"POST", "/transactions", `{"then":[{"kind":"KIND_READ_RANGE","range":{"prefix":"k"}}]}`},
	} {
		r, body, _ := c.do(read.method, tenantPath+read.path, read.body)
		if strings.Count(body, "updated_at") != 1 || !strings.Contains(body, fmt.Sprintf(`"updated_at":%d`, ms)) {
			t.Errorf("%v: %+v %s, want the time %d", read, r, body, ms)
		}
	}
	page, r := connectGRPC(c.site, "").(lister).page(&pb.ListKeysRequest{IncludeMetadata: true})
	if len(page.Metadata) != 1 || page.Metadata[0].UpdatedAt != ms {
		t.Errorf("gRPC: %+v %v, want the time %d", r, page.Metadata, ms)
	}
	return time.UnixMilli(ms)
}

func TestOnlyAWriteMovesTheTimeOfAKey(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{ReplicationFactor: 2}, 1) // With an even factor, transactions take locks.
		api := connectHTTP(newSite(t, c, c.Engine(), settings{}), "").(*httpClient)
		for _, condition := range [][]string{nil, {"If-Match", "*"}} {
			r, _, _ := api.do("PUT", tenantPath+"/keys/k", "v", condition...)
			must.Succeed(t, r.err())
			now := time.Now()
			written := api.updatedAt()
			if now.Sub(written).Abs() > time.Second {
				t.Errorf("a write at %v has the time %v", now, written)
			}

			// Both transactions lock the key. The first fails, and the second leaves the key as it is.
			time.Sleep(3 * time.Second)
			api.do("POST", tenantPath+"/transactions",
				`{"then":[{"kind":"KIND_WRITE","key":"k"},{"kind":"KIND_INCREMENT","key":"n","delta":2,"max":1}]}`)
			api.do("POST", tenantPath+"/transactions",
				`{"compare":[{"key":"k","present":true}],"then":[{"kind":"KIND_DELETE","key":"n"}]}`)
			c.AwaitUnlocked()
			c.Converge()

			copies, err := c.Engine().KV.Inspect(c.Context(), cluster.Tenant, "k")
			must.Succeed(t, err)
			if copies[0].Version.Timestamp < written.Add(time.Second).UnixNano() {
				t.Fatal("the key was not stored again under a later ballot")
			}
			if got := api.updatedAt(); !got.Equal(written) {
				t.Errorf("the time has moved from %v to %v", written, got)
			}
		}
	})
}
