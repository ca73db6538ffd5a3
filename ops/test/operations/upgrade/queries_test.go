//go:build soak

package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	createIndex         = "index create -tenants * order/ status"
	createElementsIndex = "index create -tenants * cart/ items[].sku"
)

// storeDocuments writes the documents that no step of the load changes, and creates the index of the orders.
func storeDocuments(through harness.Endpoint) {
	for key, value := range map[string]string{
		"order/0": `{"status": "open"}`,
		"order/1": `{"status": "paid"}`,
		"order/2": `{"status": "open"}`,
		"cart/0":  `{"items": [{"sku": "apple"}, {"sku": "pear"}]}`,
		"cart/1":  `{"items": [{"sku": "apple"}]}`,
	} {
		through.Run("put", key, value)
	}
	through.Run(strings.Fields(createIndex)...)
}

// expectKeys fails unless a query by an index returns exactly some keys, which are sorted. It sends only the fields
// that the previous release knows, as applications do until the servers are upgraded.
func expectKeys(t *testing.T, c *client.Client, prefix string, where client.Where, want ...string) error {
	req := &pb.QueryKeysRequest{TenantId: "default", Prefix: prefix, Where: string(must.Value(json.Marshal(where))(t))}
	var got []string
	for more := true; more; more = req.PageToken != "" {
		page, err := queryPage(t.Context(), c, req)
		if err != nil {
			return err
		}
		got = append(got, page.Keys...)
		req.PageToken = page.NextPageToken
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the query of %s for %v has returned %q, want %q", prefix, where, got, want)
	}
	return nil
}

// queryPage repeats a request that meets a coordinator at its end or its start, as every client does.
func queryPage(ctx context.Context, c *client.Client, req *pb.QueryKeysRequest) (*pb.QueryKeysResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, harness.StartTimeout)
	defer cancel()
	for {
		page, err := pb.NewCoordinatorServiceClient(c.Conn()).QueryKeys(ctx, req)
		if grpcstatus.Code(err) != codes.Unavailable || !backoff.Sleep(ctx, 20*time.Millisecond) {
			return page, err
		}
	}
}

// queries returns a step that changes the status of the worker's order. The index must then find the order by that
// status, and still have the entries that the old build has written.
func queries(t *testing.T, c *client.Client) harness.Step {
	return func(worker, n int) error {
		key := fmt.Sprint("order/worker-", worker)
		state := fmt.Sprint(worker, "-", n)
		if err := c.Put(t.Context(), key, fmt.Appendf(nil, `{"status": %q}`, state)); err != nil {
			return err
		}
		return errors.Join(
			expectKeys(t, c, "order/", client.Where{"status": state}, key),
			expectKeys(t, c, "order/", client.Where{"status": "open"}, "order/0", "order/2"),
		)
	}
}

// checkIndex waits until the index of the orders serves a query.
func checkIndex(through harness.Endpoint) {
	c := through.Client(client.Options{})
	harness.Eventually(through.T, time.Minute, func() error {
		return expectKeys(through.T, c, "order/", client.Where{"status": "open"}, "order/0", "order/2")
	})
}

// checkAfterFinish checks the index that has been created after the finish.
func checkAfterFinish(t *testing.T, c *client.Client) {
	must.Succeed(t, expectKeys(t, c, "cart/", client.Where{"items[].sku": "pear"}, "cart/0"))
}
