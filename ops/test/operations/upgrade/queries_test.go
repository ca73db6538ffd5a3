//go:build soak

package upgrade

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const createIndex = "index create -tenants * order/ status"

// storeOrders writes documents, of which a query that ignored its conditions would return too many.
func storeOrders(t *testing.T, c *client.Client) {
	for i, state := range []string{"open", "paid", "open"} {
		must.Succeed(t, c.Put(t.Context(), fmt.Sprint("order/", i), fmt.Appendf(nil, `{"status": %q}`, state)))
	}
}

// queryOrders returns the error of a query. A wrong result fails the test.
func queryOrders(through harness.Endpoint, scan bool) error {
	c := through.Client(client.Options{})
	q := client.Query{Prefix: "order/", Where: client.Where{"status": "open"}, Scan: scan, Limit: 10}
	var got []string
	for e, err := range c.Query(through.T.Context(), q) {
		if err != nil {
			return err
		}
		got = append(got, e.Key)
	}
	slices.Sort(got)
	if want := []string{"order/0", "order/2"}; !slices.Equal(got, want) {
		through.T.Errorf("the query %+v has returned %q, want %q", q, got, want)
	}
	return nil
}

// checkIndex waits until a query by the index succeeds.
func checkIndex(through harness.Endpoint) {
	harness.Eventually(through.T, time.Minute, func() error { return queryOrders(through, false) })
}

// checkOnlyScans checks a new coordinator of a cluster whose version has no indexes.
func checkOnlyScans(m *harness.Member) {
	must.Succeed(m.T, queryOrders(m.Endpoint, true))
	m.Expect(1, "upgrade finish", strings.Fields(createIndex)...)
	if err := queryOrders(m.Endpoint, false); err == nil {
		m.T.Error("an index has served a query before the finish")
	}
}

// checkNoQueries checks that a coordinator of release 0.5.0 refuses a query on every path.
func checkNoQueries(m *harness.Member) {
	if reason, _ := harness.InfoOf(queryOrders(m.Endpoint, true)); reason != "UPGRADE_UNFINISHED" {
		m.T.Errorf("the Go client's query has the reason %q, want UPGRADE_UNFINISHED", reason)
	}
	checkNoQueriesByGRPC(m.T, m.Dial())

	const query = `"prefix": "order/", "where": {"status": "open"}, "scan": true`
	tenant := "http://" + m.HTTPListen + "/v1/tenants/default"
	expectStatus(m.T, tenant+"/batch/calls", `{"calls": [{"op": "get", "key": "order/0"}]}`, http.StatusOK)
	expectStatus(m.T, tenant+"/batch/calls", `{"calls": [{"op": "query", `+query+`}]}`, http.StatusBadRequest)
	expectStatus(m.T, tenant+"/query", "{"+query+"}", http.StatusNotFound)
}

func checkNoQueriesByGRPC(t *testing.T, api pb.CoordinatorServiceClient) {
	query := &pb.QueryKeysRequest{TenantId: "default", Prefix: "order/", Where: `{"status": "open"}`, Scan: true}
	if page, err := api.QueryKeys(t.Context(), query); grpcstatus.Code(err) != codes.Unimplemented {
		t.Errorf("QueryKeys has returned %v and %v, want Unimplemented", page, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	pipeline := must.Value(api.Pipeline(ctx))(t)
	must.Succeed(t, pipeline.Send(&pb.PipelineRequest{Operations: []*pb.PipelineOperation{
		{Id: 1, Kind: pb.PipelineOperation_KIND_QUERY, TenantId: "default", Query: query},
	}}))
	var answers []*pb.PipelineAnswer
	for len(answers) == 0 {
		answers = must.Value(pipeline.Recv())(t).GetAnswers()
	}
	if codes.Code(answers[0].GetStatus().GetCode()) != codes.InvalidArgument {
		t.Errorf("a query on the pipeline has the answer %v, want InvalidArgument", answers[0])
	}
}

func expectStatus(t *testing.T, url, body string, want int) {
	request := must.Value(http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body)))(t)
	response, err := http.DefaultClient.Do(request)
	must.Succeed(t, err)
	defer response.Body.Close()
	if text := must.Value(io.ReadAll(response.Body))(t); response.StatusCode != want {
		t.Errorf("POST %s %s: status %d, want %d: %s", url, body, response.StatusCode, want, text)
	}
}
