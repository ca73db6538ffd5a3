package sqlstore

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// change is a row of tenant_changes. Triggers write that log, so it also has the changes that were made by hand.
type change struct {
	position coord.ChangePosition
	id       string
}

func scanChange(row Row) (c change, err error) {
	err = row.Scan(&c.position.Number, &c.position.Nonce, &c.id)
	return c, err
}

// ChangedRecords implements coord.Metadata.
func (s *Store) ChangedRecords(
	ctx context.Context, since coord.ChangePosition,
) (changes coord.RecordChanges, err error) {
	err = s.read(ctx, "list changed tenant records", func(tx Tx) (err error) {
		changes, err = changedRecords(tx, since)
		return err
	})
	return changes, err
}

func changedRecords(tx Tx, since coord.ChangePosition) (changes coord.RecordChanges, err error) {
	var epoch uint64
	_, err = tx.Get([]any{&epoch}, "SELECT epoch FROM topology")
	if err != nil || coord.ClusterVersionOf(epoch) < coord.ClusterVersion4 {
		return changes, err // An empty store has no log, and neither has an old dump until it is restored.
	}

	const selectChanges = "SELECT number, nonce, id FROM tenant_changes "
	log, err := list(tx, scanChange, selectChanges+"ORDER BY number DESC LIMIT 1")
	if err != nil || len(log) == 0 {
		return changes, err
	}
	changes.End = log[0].position
	changes.Complete = since == changes.End
	if changes.Complete || since == (coord.ChangePosition{}) {
		return changes, nil
	}

	log, err = list(tx, scanChange, selectChanges+"WHERE number >= $1 ORDER BY number", since.Number)
	if err != nil || len(log) == 0 || log[0].position != since {
		return changes, err
	}
	changes.End = log[len(log)-1].position
	changes.Records, changes.Complete, err = recordsOf(tx, log[1:])
	return changes, err
}

// recordsOf returns the records that some changes name, sorted by id, or none if one of them is missing.
func recordsOf(tx Tx, log []change) (records []coord.TenantRecord, complete bool, err error) {
	var ids []string
	for _, c := range log {
		ids = append(ids, c.id)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)

	lists := make([][]any, len(ids))
	for i, id := range ids {
		lists[i] = []any{id}
	}
	err = tx(tenantRecords(1), lists, func(i int, row Row) error {
		record, err := scanTenantRecord(row)
		if record.ID == ids[i] {
			records = append(records, record)
		}
		return err
	})
	if err != nil || len(records) < len(ids) {
		return nil, false, err
	}
	return records, true, nil
}
