package undo

import (
	"context"
	"math"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// refusals has the differences whose earlier value another key has in a unique index.
type refusals struct {
	*scratch[[]difference]
	count int64
}

// decideAll is a decider that takes the keys one by one.
//
// A key's earlier value may be free only once a later key is undone. So the refused keys are sent again for as long as
// they become fewer. Keys that have swapped their values wait for each other, and end as conflicts.
func (u *job) decideAll(ctx context.Context, t *tenant, decided func([]difference) error) error {
	refused, err := u.pass(ctx, t, u.differences, t.start, t.end, decided)
	for before := int64(math.MaxInt64); err == nil && refused.count > 0 && refused.count < before; {
		earlier := refused
		before = earlier.count
		refused, err = u.pass(ctx, t, earlier.scratch, 0, earlier.size, decided)
		earlier.close()
	}
	defer refused.close()
	if err != nil {
		return err
	}

	return refused.each(0, refused.size, func(batch []difference) error {
		for i := range batch {
			batch[i].Action = ActionConflict
			batch[i].Reason = valueTaken
		}
		return decided(batch)
	})
}

// pass sends the differences between two positions of a list once. The caller must close the result, also on an error.
func (u *job) pass(
	ctx context.Context, t *tenant, list *scratch[[]difference], start, end int64, decided func([]difference) error,
) (refused refusals, err error) {
	refused.scratch, err = newScratch[[]difference]()
	if err != nil {
		return refused, err
	}
	err = list.each(start, end, func(batch []difference) error {
		settled, taken, err := u.decideBatch(ctx, t, batch)
		if err != nil {
			return err
		}
		if err := decided(settled); err != nil || len(taken) == 0 {
			return err
		}
		refused.count += int64(len(taken))
		return refused.add(taken)
	})
	return refused, err
}

// decideBatch makes one request. It returns the differences that are decided, and those whose value is taken.
func (u *job) decideBatch(ctx context.Context, t *tenant, batch []difference) (settled, taken []difference, _ error) {
	response, err := u.send(ctx, t, &pb.UndoChangesRequest{Plan: !t.Applied, Changes: changesOf(batch)})
	if err != nil {
		return nil, nil, err
	}

	for i, outcome := range response.Outcomes {
		d := batch[i]
		if outcome == pb.UndoChangesResponse_OUTCOME_NOT_UNIQUE {
			taken = append(taken, d)
			continue
		}
		if err := d.decide(outcome); err != nil {
			return nil, nil, err
		}
		settled = append(settled, d)
	}
	return settled, taken, nil
}

func changesOf(batch []difference) (changes []*pb.UndoChange) {
	for _, d := range batch {
		changes = append(changes, d.Change)
	}
	return changes
}
