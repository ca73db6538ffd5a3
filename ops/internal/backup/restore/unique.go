package restore

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// declareUnique makes the backup's unique indexes unique in the cluster. It must follow the keys: a restore writes past
// unique indexes, so an earlier check would vouch for keys that it has not seen. Duplicates are no error.
func (r *job) declareUnique(ctx context.Context) error {
	saved, err := r.Definitions(ctx, r.last())
	if err != nil {
		return err
	}
	for _, x := range saved {
		if !x.Unique {
			continue
		}
		check, err := r.conn.MakeUnique(ctx, x, r.reporter)
		if err != nil {
			return fmt.Errorf("%s: %w", x.Command("create"), err)
		}
		r.result.UniqueIndexes = append(r.result.UniqueIndexes, check)
		r.reporter.Printf("the index %s is unique for the tenants %q", &x, x.Tenants)
		if check.Duplicates == 0 {
			continue
		}

		for _, line := range check.Lines() {
			r.reporter.Printf("%s", line)
		}
		r.reporter.Printf("warning: found %s; change or delete one key of each pair, and then use: %s",
			human.Count(check.Duplicates, "duplicate"), x.Command("create"))
	}
	return nil
}

// adviseChecks names the targets that have a unique index in the cluster, whatever the backup defines.
func (r *job) adviseChecks(ctx context.Context, targets []*target) error {
	list, err := remote.Call(ctx, r.conn, r.conn.ListIndexes, new(pb.ListIndexesRequest))
	if err != nil {
		return err
	}

	var unchecked []coord.Index
	for _, listed := range list.GetIndexes() {
		x := format.DefinitionOf(listed)
		// The declaration of an index that has once passed its check looks at no key.
		passed := func(c *remote.UniqueCheck) bool { return x.Equal(c.Index) && c.Keys > 0 && c.Duplicates == 0 }
		if x.Unique && !slices.ContainsFunc(r.result.UniqueIndexes, passed) {
			unchecked = append(unchecked, x)
		}
	}
	for _, t := range targets {
		if slices.ContainsFunc(unchecked, func(x coord.Index) bool { return x.Tenants.Match(t.id) }) {
			r.result.TenantsToCheck = append(r.result.TenantsToCheck, t.id)
			r.reporter.Printf("a restore can bring duplicates into a unique index; to find them, use: %s",
				human.ShellLine("coordinator", "index", "check", "-tenant", t.id))
		}
	}
	return nil
}
