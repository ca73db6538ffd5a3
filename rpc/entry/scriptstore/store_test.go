package scriptstore

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/limit"
)

func TestStoreWritesOnlyChanges(t *testing.T) {
	keys := map[string]coord.State{}
	writes := 0
	s := Store{
		MayWrite: func(context.Context, string) (bool, error) { return true, nil },
		Read: func(_ context.Context, _, key string) ([]byte, error) {
			if !keys[key].Exists {
				return nil, coord.ErrKeyNotFound
			}
			return keys[key].Value, nil
		},
		Update: func(_ context.Context, r coord.UpdateRequest, _ bool) (coord.UpdateResult, error) {
			if next, _ := r.Update(keys[r.Key], time.Now()); next.Kind != coord.MutationNone {
				keys[r.Key] = next.State()
				writes++
			}
			return coord.UpdateResult{}, nil
		},
		Limiter: limit.New(limit.Options{}),
	}
	ctx := t.Context()
	script := Script{FromLoad, []byte("return 1")}
	expect := func(changeErr error, wantScripts, wantWrites int) {
		t.Helper()
		all, err := s.Bucket(ctx, "t", 'a')
		if err := errors.Join(changeErr, err); err != nil || len(all) != wantScripts || writes != wantWrites {
			t.Errorf("%d scripts after %d writes, want %d after %d: %v", len(all), writes, wantScripts, wantWrites, err)
		}
	}
	expect(s.Add(ctx, "t", 'a', script), 1, 1)
	expect(s.Add(ctx, "t", 'a', script), 1, 1)
	expect(s.Clear(ctx, "t", 'b'), 1, 1)
	expect(s.Clear(ctx, "t", 'a'), 0, 2)
	if keys[coord.ScriptsKey('a')].Exists {
		t.Error("an empty bucket still has a value")
	}
}
