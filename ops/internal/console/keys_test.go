package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	coordinator "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// listFrom sends a request of the key browser to a cluster.
func listFrom(c *cluster.Cluster, body string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/console/keys", strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	(&Console{options: Options{ShowKeys: true}}).serveKeys(w, r, &Engine{Keys: c.Engine().Keys})
	return w
}

// Before an upgrade is finished, the pages have every key once, and a range is an error.
func TestListingWithoutOrder(t *testing.T) {
	old := coord.ClusterVersions{Oldest: 1, Newest: 1}
	config := cluster.Config{Seed: 1, Coordinators: 1, Supports: old, Options: func(o *coordinator.Options) { o.Supports = old }}
	cluster.Run(t, config, func(c *cluster.Cluster) {
		var want, got []string
		for i := range 2*pageRows + 1 {
			want = append(want, fmt.Sprintf("key/%02d", i))
			_, err := c.Engine().KV.Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: want[i], Level: coord.All})
			c.Must(err)
		}
		var page listPage
		for _, rows := range []int{pageRows, pageRows, 1} {
			w := listFrom(c, fmt.Sprintf(`{"tenant":"t","prefix":"key/","token":%q}`, page.Next))
			if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || page.Ordered || len(page.Rows) != rows {
				c.Fatalf("want %d rows without order: %s, %v", rows, w.Body, err)
			}
			for _, r := range page.Rows {
				got = append(got, r.Name)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) || page.Next != "" {
			c.Errorf("the keys are %q, and the last token is %q", got, page.Next)
		}
		for body, says := range map[string]string{
			`{"tenant":"t","reverse":true}`:        "coordinator upgrade finish",
			`{"tenant":"t","start":"b","end":"a"}`: "start is above end",
			`{"tenant":"t","prefix":"\u0000"}`:     "prefix holds a NUL",
			`{"tenant":"t","token":"?"}`:           "page_token",
		} {
			if w := listFrom(c, body); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), says) {
				c.Errorf("%s: %d %s, want 400 with %q", body, w.Code, w.Body, says)
			}
		}
	})
}
