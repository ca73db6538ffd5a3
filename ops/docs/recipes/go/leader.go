package recipes

import (
	"context"
	"errors"

	"github.com/pairdb/coordinator/rpc/client"
)

// Lead waits until this process is the leader, and runs work for one term. The work must stop when its context ends.
// To stand for election again, call Lead again.
func Lead(
	ctx context.Context, db *client.Client, name, address string, work func(ctx context.Context, token int64) error,
) error {
	lease, err := db.Lease(ctx, client.LeaseRequest{Name: "leader/" + name, Value: address, Wait: true})
	if err != nil {
		return err
	}
	defer lease.Release() // If the release fails, the lease expires.
	return errors.Join(work(lease.Context(), lease.Token()), lease.Err())
}

// Fenced runs change as a transaction, or fails with client.ErrLeaseLost if the term of the fencing token is over.
func Fenced(ctx context.Context, db *client.Client, name string, token int64, change func(*client.Tx) error) error {
	return db.Transact(ctx, func(tx *client.Tx) error {
		if err := tx.RequireLease("leader/"+name, token); err != nil {
			return err
		}
		return change(tx)
	})
}

// FindLeader returns the address of the leader, or "" if there is no leader.
func FindLeader(ctx context.Context, db *client.Client, name string) (string, error) {
	holder, err := db.LeaseHolder(ctx, "", "leader/"+name)
	return holder.Value, err
}
