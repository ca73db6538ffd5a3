package recipes

import (
	"context"

	"github.com/pairdb/coordinator/rpc/client"
)

// Take removes the first job of a queue whose key is above after, and returns it, or nil if there is none.
// Each job goes to one caller. Pass the key of your previous job as after, or "" to begin at the start.
//
// The client needs Options.IdempotentWrites, or a lost response loses the job.
func Take(ctx context.Context, db *client.Client, queue, after string) (*client.Entry, error) {
	for {
		job, err := firstJob(ctx, db, queue, after)
		if job == nil {
			return nil, err
		}
		// The deletion reads nothing, so it works for a job of any size.
		result, err := db.Commit(ctx, client.TransactRequest{
			Compare: []client.Comparison{client.IfVersion(job.Key, job.Version)},
			Then:    []client.Step{{Kind: client.StepDelete, Key: job.Key}},
		})
		if err != nil {
			return nil, err
		}
		if result.Matched {
			return job, nil
		}
		// Another consumer has taken the job, or a producer has replaced it.
	}
}

func firstJob(ctx context.Context, db *client.Client, queue, after string) (*client.Entry, error) {
	first := client.ListRequest{Prefix: "queue/" + queue + "/", After: after, Limit: 1, Values: true, Metadata: true}
	for job, err := range db.List(ctx, first) {
		if err != nil {
			return nil, err
		}
		return &job, nil
	}
	return nil, nil
}
