package bulk

import (
	"context"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// deletePage is how many keys Delete lists, and then deletes concurrently.
const deletePage = 1000

// Delete deletes the given keys, or without any those with the prefix, and returns their number.
// The argument each is the template of the deletes.
// A page is listed only after the deletes of the previous page, so that both do not compete for the tenant's rate.
func Delete(
	ctx context.Context, conn *remote.Conn, prefix string, keys []string,
	each client.WriteRequest, reporter progress.Reporter,
) (int64, error) {
	var deleted atomic.Int64
	count := func() string { return "deleted " + human.Count(deleted.Load(), "key") }
	defer reporter.Show(progress.Func(count))()
	w := newWriter(conn, deletePage)
	begun := false
	for req := (&pb.ListKeysRequest{TenantId: each.Tenant, Prefix: prefix, PageSize: deletePage}); ; {
		page := &pb.ListKeysResponse{Keys: keys}
		err := conn.Retry(ctx, func(ctx context.Context) (err error) {
			if len(keys) == 0 {
				page, err = conn.ListKeys(ctx, req)
			}
			return err
		})
		if err == nil {
			deletes, ctx := errgroup.WithContext(ctx)
			deletes.SetLimit(deletePage)
			for _, key := range page.Keys {
				request := each
				request.Key = key
				request.Delete = true
				begun = true
				deletes.Go(func() error {
					err := w.write(ctx, request)
					if err == nil {
						deleted.Add(1)
					}
					return err
				})
			}
			err = deletes.Wait()
		}
		if err != nil && begun { // The outcome not_applied of one request would be wrong for the whole command.
			p := conn.Describe(err)
			err = &client.Error{Code: status.Code(err), Reason: p.Reason, Outcome: client.InDoubt,
				Message: fmt.Sprintf("%s, then: %s; run the command again to continue", count(), p.Message)}
		}
		req.PageToken = page.GetNextPageToken()
		if err != nil || req.PageToken == "" {
			return deleted.Load(), err
		}
	}
}
