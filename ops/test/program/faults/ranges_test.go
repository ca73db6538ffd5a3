//go:build ci || soak

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// relay is a folder with one key, the baton, whose value counts how often the key was renamed. The history is strictly
// serializable if every listing has one baton, no listing goes back, and no two renames follow the same one.
// The round's mutex protects a relay.
type relay struct {
	newest   int // newest is the highest count that a response has shown.
	renames  map[int]bool
	listings int
}

// passBaton lists the folder and the accounts at one moment, and renames the baton if the folder is still the same.
func (r *round) passBaton(api pb.CoordinatorServiceClient, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(context.Background(), slowAfter)
	defer cancel()
	// Both prefixes cover the baton, but only the second one lies within the partition of its tag.
	folder := &pb.KeyRange{Prefix: []string{"baton/", "baton/{b}"}[rng.IntN(2)], Reverse: rng.IntN(2) == 0}
	list := &pb.TransactRequest{TenantId: "default"}
	for _, keys := range []*pb.KeyRange{folder, {Prefix: "account-"}}[:1+rng.IntN(8)/7] {
		list.Then = append(list.Then, &pb.Step{Kind: pb.Step_KIND_READ_RANGE, Range: keys, IncludeValues: true})
	}
	r.mu.Lock()
	earlier := r.relay.newest
	r.mu.Unlock()
	listed, err := api.Transact(ctx, list)
	if err != nil {
		return
	}
	batons := listed.Results[0]
	count := sumOf(listed.Results[0])
	if len(batons.Entries) > 1 || count < earlier || (len(listed.Results) > 1 && sumOf(listed.Results[1]) != 0) {
		r.t.Errorf("after rename %d, a listing shows %v", earlier, listed)
	}
	renamed, _ := api.Transact(ctx, &pb.TransactRequest{
		TenantId: "default",
		Compare:  []*pb.Comparison{{Range: folder, Test: &pb.Comparison_Version{Version: batons.Version}}},
		Then: []*pb.Step{
			{Kind: pb.Step_KIND_DELETE_RANGE, Range: folder},
			{Kind: pb.Step_KIND_WRITE, Key: fmt.Sprint("baton/{b}", rng.IntN(100)), Value: fmt.Append(nil, count+1)},
		},
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	if renamed.GetMatched() {
		count++
		if r.relay.renames[count] {
			r.t.Errorf("two transactions have made rename %d", count)
		}
		r.relay.renames[count] = true
	}
	r.relay.newest = max(r.relay.newest, count)
	r.relay.listings++
}

func sumOf(result *pb.StepResult) (sum int) {
	for _, e := range result.Entries {
		n, _ := strconv.Atoi(string(e.Value))
		sum += n
	}
	return sum
}

func (r *round) judgeRelay() {
	r.t.Logf("%d atomic listings, %d renames", r.relay.listings, len(r.relay.renames))
	if len(r.relay.renames) == 0 {
		r.t.Error("no transaction with a range has succeeded")
	}
}
