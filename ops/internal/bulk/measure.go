package bulk

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const maxFolders = 1000

// Folder is the size of the keys with a prefix.
type Folder struct {
	Prefix  string   `json:"prefix"`
	Keys    int64    `json:"keys"`
	Bytes   int64    `json:"bytes"`             // Bytes counts names and values, like a quota.
	Folders []Folder `json:"folders,omitempty"` // Folders are the largest folders one level down, by size.
	// Partitions are the largest partitions of a tenant that is partitioned by tag. Only the total has them.
	Partitions []*Partition `json:"partitions,omitempty"`
}

// Measure lists the keys with a prefix, and adds up their sizes by folder and by partition.
func Measure(
	ctx context.Context, conn *remote.Conn, out progress.Reporter, tenant, prefix, delimiter string,
) (Folder, error) {
	total := Folder{Prefix: prefix}
	partitions := newPartitionCounter(countedPartitions)
	tally := progress.Tally{Start: time.Now()}
	defer out.Show(&tally)()
	req := &pb.ListKeysRequest{TenantId: tenant, Prefix: prefix, PageSize: 1000, IncludeMetadata: true}
	err := conn.Resume(ctx, client.Temporary, func() (progressed bool, _ error) {
		for ; !progressed || req.PageToken != ""; progressed = true {
			var page *pb.ListKeysResponse
			err := conn.Once(ctx, func(ctx context.Context) (err error) {
				page, err = conn.ListKeys(ctx, req)
				return err
			})
			if err != nil {
				return progressed, err
			}
			if !page.Ordered || len(page.Metadata) != len(page.Keys) {
				return progressed, errors.New("sizes cannot be listed while the nodes rebuild their index")
			}
			for i, key := range page.Keys {
				bytes := int64(len(key)) + page.Metadata[i].Size
				total.add(key, delimiter, bytes)
				partitions.add(key, bytes)
			}
			tally.Records.Store(total.Keys)
			tally.Bytes.Store(total.Bytes)
			req.PageToken = page.NextPageToken
		}
		return true, nil
	})
	total.keepLargest()
	if largest := partitions.largest(); err == nil && len(largest) > 0 && partitionedByTag(ctx, conn, tenant) {
		total.Partitions = largest
	}
	return total, err
}

// partitionedByTag reports whether a tenant is known to have that rule. The folders are useful even if it is unknown.
func partitionedByTag(ctx context.Context, conn *remote.Conn, tenant string) bool {
	var found *pb.GetTenantResponse
	err := conn.Once(ctx, func(ctx context.Context) (err error) {
		found, err = conn.GetTenant(ctx, &pb.GetTenantRequest{TenantId: tenant})
		return err
	})
	return err == nil && found.GetPartitionBy() == ring.ByTag.String()
}

// add counts a key. Keys must come in order, so that a folder is complete when the next one begins.
func (f *Folder) add(key, delimiter string, bytes int64) {
	f.Keys++
	f.Bytes += bytes
	name, _, found := strings.Cut(strings.TrimPrefix(key, f.Prefix), delimiter)
	if !found {
		return
	}
	name = f.Prefix + name + delimiter
	if n := len(f.Folders); n == 0 || f.Folders[n-1].Prefix != name {
		if n == 2*maxFolders {
			f.keepLargest()
		}
		f.Folders = append(f.Folders, Folder{Prefix: name})
	}
	last := &f.Folders[len(f.Folders)-1]
	last.Keys++
	last.Bytes += bytes
}

func (f *Folder) keepLargest() {
	slices.SortStableFunc(f.Folders, func(a, b Folder) int { return cmp.Compare(b.Bytes, a.Bytes) })
	f.Folders = f.Folders[:min(len(f.Folders), maxFolders)]
}
