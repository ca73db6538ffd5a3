package recipes

import (
	"context"
	"errors"
	"strconv"

	"github.com/pairdb/coordinator/rpc/client"
)

// ErrDeposed means that a newer leader has taken over.
var ErrDeposed = errors.New("a newer leader has taken over")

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
	// Raise the fence first, so that no earlier leader can change what this leader reads.
	if err := Fenced(lease.Context(), db, name, lease.Token(), func(*client.Tx) error { return nil }); err != nil {
		return err
	}
	return errors.Join(work(lease.Context(), lease.Token()), lease.Err())
}

// Fenced runs change as a transaction, or fails with ErrDeposed if a higher fencing token has been used.
func Fenced(ctx context.Context, db *client.Client, name string, token int64, change func(*client.Tx) error) error {
	key := "fence/" + name
	return db.Transact(ctx, func(tx *client.Tx) error {
		var highest int64
		value, err := tx.Get(key)
		if err == nil {
			highest, err = strconv.ParseInt(string(value), 10, 64)
		}
		switch {
		case err != nil && !errors.Is(err, client.ErrKeyNotFound):
			return err
		case token < highest:
			return ErrDeposed
		case token > highest:
			tx.Put(key, []byte(strconv.FormatInt(token, 10)))
		}
		return change(tx)
	})
}

// FindLeader returns the address of the leader, or "" if there is no leader.
func FindLeader(ctx context.Context, db *client.Client, name string) (string, error) {
	holder, err := db.LeaseHolder(ctx, "", "leader/"+name)
	return holder.Value, err
}
