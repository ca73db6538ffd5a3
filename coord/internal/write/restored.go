package write

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// A restore brings the records and receipts of a tenant whose keys may have had other unique indexes. So while those
// last, a write also looks in the place that this cluster's definitions do not choose. A look is enough, because the
// tenant was closed while they arrived. Backups have nothing of requests with a stamp.

// usesReceipt reports whether a write with an idempotency key must run as a transaction. It may set w.Rejection.
func (x *Writer) usesReceipt(ctx context.Context, w *Write, deadline time.Time) (bool, error) {
	// Without a lease, the definitions could be of any age.
	permit, err := x.Cluster.Tenants.AwaitPermit(ctx, w.Tenant, coord.Quorum, deadline)
	if err != nil {
		return false, err
	}
	chosen, err := x.choosesReceipt(ctx, w, &permit, deadline)
	if err != nil || w.Stamp != 0 || !permit.Tenant.MayHaveRestoredRecords(time.Now(), x.IdempotencyTTL) {
		return chosen, err
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if chosen {
		record, err := x.Records.Peek(ctx, &coord.IdempotentRequest{
			Tenant: permit.Tenant.Keyspace, Key: w.Key, IdempotencyKey: w.IdempotencyKey,
		})
		return record.State == 0 || record.Version.Writer.ID == sealWriter, err
	}
	receipt := coord.ReceiptKey(w.receiptName())
	_, err = x.Transactions.Read(ctx, w.Meter, coord.ReadRequest{Tenant: w.Tenant, Key: receipt, Level: coord.Quorum})
	if errors.Is(err, coord.ErrKeyNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("%w: %w", coord.ErrIdempotencyUnavailable, err)
	}
	return true, nil
}
