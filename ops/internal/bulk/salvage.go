package bulk

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// salvage dumps a tenant from whichever replicas respond, without a quorum, and returns the nodes that were not read.
func (d *dumper) salvage(ctx context.Context) (missing remote.MissingNodes, err error) {
	req := &pb.ExportVersionsRequest{TenantId: d.opts.Tenant, AcceptDataLoss: true}
	err = d.conn.Export(ctx, req, func(m *pb.ExportVersionsResponse) error {
		missing.Add(m)
		for _, v := range m.GetVersions() {
			head, _, err := headcodec.DecodeHead(v.GetHead(), nil)
			if err != nil {
				return fmt.Errorf("read %q: %w", v.GetKey(), err)
			}
			e := storedEntry(v.GetKey())
			if !head.Live(time.Now()) || !strings.HasPrefix(e.Key, d.opts.Prefix) {
				continue
			}
			e.Type = head.Type
			e.Value = v.GetValue()
			e.Expires = time.Unix(0, head.Expires).UnixMilli()
			if err := d.printEntry(e); err != nil {
				return err
			}
		}
		return nil
	})
	return missing, err
}
