package restore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// sampledKeys is how many keys of a tenant are looked up, to see whether a backup was restored.
const sampledKeys = 8

// samples has, by tenant, some lasting values of the restored backup that have not changed since. They are the last
// ones in the file, which an interrupted restore lacks too. A tenant without any lasting value has no entry.
type samples map[string][]*pb.UndoChange

// add takes the next versions of the restored chain.
func (s samples) add(tenant string, versions []*format.Version) {
	s.removeChanged(tenant, versions)
	for _, v := range versions[max(0, len(versions)-sampledKeys):] {
		head, _, err := headcodec.DecodeHead(v.Head, nil)
		known := slices.ContainsFunc(s[tenant], func(c *pb.UndoChange) bool { return c.Key == v.Key })
		if err != nil || known || !head.HasValue() || head.Expires != 0 {
			continue
		}
		sum := sha256.Sum256(v.Value)
		all := append(s[tenant],
			&pb.UndoChange{Key: strings.Clone(v.Key), ToHead: bytes.Clone(v.Head), ToUndecided: true, ToSha256: sum[:]})
		s[tenant] = all[max(0, len(all)-sampledKeys):]
	}
}

// removeChanged takes later versions. An earlier run of the same command may have written those.
func (s samples) removeChanged(tenant string, versions []*format.Version) {
	if len(s[tenant]) == 0 {
		return
	}
	s[tenant] = slices.DeleteFunc(s[tenant], func(c *pb.UndoChange) bool {
		return slices.ContainsFunc(versions, func(v *format.Version) bool {
			return v.Key == c.Key && !bytes.Equal(v.Head, c.ToHead)
		})
	})
}

// checkRestored fails if the cluster plainly lacks a tenant of the backup Options.Since. It is no proof of the
// opposite, which would cost as much as the skipped part.
func (r *job) checkRestored(ctx context.Context, id string) error {
	sample, hadValues := r.catchUp.samples[id]
	id = cmp.Or(r.opts.Into, id)
	lacks := func(evidence string) error {
		return fmt.Errorf("%s was not restored here: tenant %q %s; restore the whole chain, without -since",
			r.opts.Since, id, evidence)
	}
	tenant, err := remote.Call(ctx, r.conn, r.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
	if status.Code(err) == codes.NotFound {
		return lacks("does not exist")
	} else if err != nil {
		return fatalError{fmt.Errorf("restore tenant %q: %w", id, err)}
	}

	if len(sample) > 0 {
		// The admin role may not read values, but the plan of an undo compares them. A match would be deleted.
		plan, err := remote.Call(ctx, r.conn, r.conn.UndoChanges,
			&pb.UndoChangesRequest{TenantId: id, Keyspace: tenant.GetKeyspace(), Changes: sample, Plan: true})
		if err != nil {
			return fmt.Errorf("compare tenant %q with %s: %w", id, r.opts.Since, err)
		}
		if !slices.Contains(plan.Outcomes, pb.UndoChangesResponse_OUTCOME_DELETED) {
			return lacks(fmt.Sprintf("lacks its values, such as that of %q", sample[0].Key))
		}
		return nil
	}

	switch written, err := r.holds(ctx, tenant, anyChange); {
	case written:
	case err != nil:
		return fmt.Errorf("restore tenant %q: %w", id, err)
	case hadValues:
		return lacks("is empty")
	case r.catchUp.restored[0].Contents.Previous != nil:
		r.reporter.Printf("warning: tenant %q is empty here; if it had keys at the time of %s, restore without -since",
			id, r.opts.Since)
	}
	return nil
}
