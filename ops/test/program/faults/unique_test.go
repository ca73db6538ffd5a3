//go:build ci || soak

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	userPrefix = "user/"
	userKeys   = 12
	userNames  = 10
	rivals     = 3
)

// nameCounts counts the requests of the rivals for unique names.
type nameCounts struct{ applied, refused, audits atomic.Int64 }

func userKey(number int) string { return fmt.Sprint(userPrefix, number) }

// named returns a whole document, so two keys share a name exactly if their values are equal.
func named(name int) []byte { return fmt.Appendf(nil, `{"name":%d}`, name) }

func nameIndex() *pb.IndexDefinition {
	return &pb.IndexDefinition{Tenants: "*", Prefix: userPrefix, Fields: []string{"name"}, Unique: true}
}

func isRefusal(err error) bool {
	reason, _ := harness.InfoOf(err)
	return reason == "NOT_UNIQUE"
}

// makeNamesUnique returns once all coordinators know the flag. No key is covered yet, so the long wait is left out.
func (r *round) makeNamesUnique() {
	admin := r.cluster.Dial()
	req := &pb.EnforceUniqueRequest{Index: nameIndex()}
	for building := true; building; {
		part, err := admin.EnforceUnique(r.t.Context(), req)
		must.Succeed(r.t, err)
		req.PageToken = part.NextPageToken
		building = part.Stage == string(coord.UniqueBuilding)
	}

	// Only a coordinator that knows the flag checks a tenant.
	for i := range r.conns {
		harness.Eventually(r.t, harness.StartTimeout, func() error { return r.checkNames(r.api(i)) })
	}
}

// checkNames runs the product's own search for duplicates.
func (r *round) checkNames(api pb.CoordinatorServiceClient) error {
	req := &pb.EnforceUniqueRequest{Index: nameIndex(), TenantId: "default"}
	for {
		part, err := api.EnforceUnique(r.t.Context(), req)
		if err != nil {
			return err
		}
		if len(part.Duplicates) > 0 {
			r.t.Errorf("the check of the unique index has found %v", part.Duplicates)
		}
		if part.NextPageToken == "" {
			return nil
		}
		req.PageToken = part.NextPageToken
	}
}

// contendForName makes a random write, and looks at the result. Faults can make both fail.
func (r *round) contendForName(ctx context.Context, rng *rand.Rand) {
	err := r.changeUser(ctx, rng)
	if err == nil {
		r.names.applied.Add(1)
	} else if isRefusal(err) {
		r.names.refused.Add(1)
	}
	_, _ = r.auditNames(ctx)
}

func (r *round) changeUser(ctx context.Context, rng *rand.Rand) (err error) {
	key := userKey(rng.IntN(userKeys))
	name := rng.IntN(userNames)
	switch rng.IntN(6) {
	case 0:
		return r.client.Delete(ctx, key)
	case 1:
		return r.swapNames(ctx, key, userKey(rng.IntN(userKeys)))
	case 2:
		_, err = r.client.Patch(ctx, client.PatchRequest{Key: key, Set: map[string]any{"name": name}})
		return err
	case 3:
		expiring := client.Step{Kind: client.StepWrite, Key: key, Value: named(name), TTL: time.Second}
		_, err = r.client.Commit(ctx, client.TransactRequest{Then: []client.Step{expiring}})
		return err
	}
	return r.client.Put(ctx, key, named(name))
}

// swapNames exchanges the values of two keys, if both exist and stay unchanged meanwhile.
func (r *round) swapNames(ctx context.Context, a, b string) error {
	found, err := r.client.GetMany(ctx, []string{a, b})
	if err != nil || len(found) < 2 {
		return err
	}
	_, err = r.client.Commit(ctx, client.TransactRequest{
		Compare: []client.Comparison{client.IfValue(a, found[a]), client.IfValue(b, found[b])},
		Then: []client.Step{
			{Kind: client.StepWrite, Key: a, Value: found[b]}, {Kind: client.StepWrite, Key: b, Value: found[a]},
		},
	})
	return err
}

// auditNames reads all keys at one moment, and fails the test if two share a name. It returns those that exist.
func (r *round) auditNames(ctx context.Context) (users []client.StepResult, _ error) {
	var reads []client.Step
	for number := range userKeys {
		reads = append(reads, client.Step{Kind: client.StepRead, Key: userKey(number)})
	}
	result, err := r.client.Commit(ctx, client.TransactRequest{Then: reads})
	if err != nil {
		return nil, err
	}
	r.names.audits.Add(1)

	// A coordinator whose clock is ahead may give away a name that has not expired for the others.
	wrongClocks := slices.ContainsFunc(r.faults, func(f fault) bool { return f.name == "clock" })
	holders := map[string]string{}
	for number, user := range result.Results {
		if user.Absent {
			continue
		}
		users = append(users, user)
		if wrongClocks && !user.ExpiresAt.IsZero() {
			continue
		}
		if other, shared := holders[string(user.Value)]; shared {
			r.t.Errorf("%s and %s both have %s", other, userKey(number), user.Value)
		}
		holders[string(user.Value)] = userKey(number)
	}
	return users, nil
}

// judgeNames checks that the rivals have met each other, and that exactly the free names can be taken.
func (r *round) judgeNames() {
	applied := r.names.applied.Load()
	refused := r.names.refused.Load()
	audits := r.names.audits.Load()
	r.t.Logf("%d writes of unique names, %d refusals, %d audits", applied, refused, audits)
	if min(applied, refused, audits) == 0 {
		r.t.Error("the rivals for unique names need a success, a refusal and an audit")
	}

	// No name may expire between the audit and the taking.
	var users []client.StepResult
	harness.Eventually(r.t, time.Minute, func() (err error) {
		users, err = r.auditNames(r.t.Context())
		if slices.ContainsFunc(users, func(u client.StepResult) bool { return !u.ExpiresAt.IsZero() }) {
			return fmt.Errorf("a name has yet to expire: %+v", users)
		}
		return err
	})

	for name := range userNames {
		held := slices.ContainsFunc(users, func(u client.StepResult) bool { return slices.Equal(u.Value, named(name)) })
		if refused := r.refusesName(name); refused != held {
			r.t.Errorf("at rest, the name %d is refused: %t, but the keys are %+v", name, refused, users)
		}
	}
	harness.Eventually(r.t, time.Minute, func() error { return r.checkNames(r.cluster.Dial()) })
}

// refusesName reports whether a new key cannot take a name.
func (r *round) refusesName(name int) (refused bool) {
	harness.Eventually(r.t, time.Minute, func() error {
		err := r.client.Put(r.t.Context(), userKey(userKeys+name), named(name))
		refused = isRefusal(err)
		if refused {
			return nil
		}
		return err
	})
	return refused
}
