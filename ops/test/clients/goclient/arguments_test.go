package goclient

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/client"
)

// argumentRow is a row of testdata/arguments.json, which describes its format.
type argumentRow struct {
	Calls, Lacking      []string
	With                json.RawMessage
	Argument            string
	Absent, Zero, Empty string
	EmptyList           string `json:"empty_list"`
	AbsentInGo          bool   `json:"absent_in_go"`
	RefusedInGo         bool   `json:"refused_in_go"`
}

// arguments has a field for each argument in the table.
type arguments struct {
	Key, Start, After, Delimiter   string
	Prefix, End                    *string
	Version, Holder, Value         string
	Tenant, Token, CA, Cert        string
	Consistency                    client.Level
	Limit                          *int
	TTL                            *time.Duration
	Margin, Timeout                time.Duration
	Delta, Initial                 int64
	Min, Max                       *int64
	Keys, Compare, Then, Otherwise []string

	ExpiresAt      *int64  `json:"expires_at"`
	IfVersion      *string `json:"if_version"`
	IdempotencyKey string  `json:"idempotency_key"`
	FencingToken   int64   `json:"fencing_token"`
	ResumeToken    string  `json:"resume_token"`
}

// optional returns an argument for a field that tells zero from absent, and orZero for any other field.
func optional[T comparable](argument *T) client.Optional[T] {
	if argument == nil {
		return nil
	}
	return *argument
}

// unlessZero leaves out a zero.
func unlessZero[T comparable](argument T) client.Optional[T] {
	var zero T
	if argument == zero {
		return nil
	}
	return argument
}

func orZero[T any](argument *T) T { return *cmp.Or(argument, new(T)) }

// cases maps the JSON of the row's argument in each case to the outcome in Go.
func (r *argumentRow) cases() map[string]string {
	cases := map[string]string{}
	if r.Absent != "" {
		cases["{}"] = r.Absent
	}
	for value, want := range map[string]string{`0`: r.Zero, `""`: r.Empty, `[]`: r.EmptyList} {
		if want == "" {
			continue
		}
		if r.AbsentInGo {
			want = r.Absent
		}
		if r.RefusedInGo {
			want = "INVALID_REQUEST"
		}
		cases[fmt.Sprintf("{%q: %s}", r.Argument, value)] = want
	}
	return cases
}

func decodeStrictly(t *testing.T, text string, into any) {
	t.Helper()
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(into); err != nil {
		t.Fatal(err)
	}
}

func TestAbsentZeroAndEmptyArguments(t *testing.T) {
	text, err := os.ReadFile("../../../../testdata/arguments.json")
	if err != nil {
		t.Fatal(err)
	}
	var table struct {
		About []string
		Rows  []argumentRow
	}
	decodeStrictly(t, string(text), &table)

	// The table also says which tenant a client without one uses.
	_, err = coordinators[0].Tenants.CreateTenant(t.Context(), coord.TenantSpec{ID: "default", ReplicationFactor: 3})
	if err != nil && !errors.Is(err, coord.ErrTenantExists) {
		t.Fatal(err)
	}
	address, _ := serve(t, plain{coordinators[0]}, "", nil)
	db := dial(t, address, client.Options{Timeout: time.Minute})
	undoChanges(t, db)

	for _, row := range table.Rows {
		if slices.Contains(row.Lacking, "go") {
			continue
		}
		for given, want := range row.cases() {
			a := arguments{Delta: 1}
			decodeStrictly(t, cmp.Or(string(row.With), "{}"), &a)
			decodeStrictly(t, given, &a)
			for _, call := range row.Calls {
				words, err := a.run(t, call, db, address)
				if failed, ok := errors.AsType[*client.Error](err); ok {
					words = []string{failed.Reason}
				} else if err != nil {
					t.Fatal(err)
				}
				got := cmp.Or(strings.Join(append(words, undoChanges(t, db)...), " "), "nothing")
				if got != want {
					t.Errorf("%s with %s %s: %s, want %s", call, row.With, given, got, want)
				}
			}
		}
	}
}

// undoChanges restores the keys with which a case begins, and returns how they had changed.
func undoChanges(t *testing.T, db *client.Client) (changes []string) {
	t.Helper()
	missing := map[string][]byte{"a/1": []byte("1"), "a/2": []byte("1"), "b": []byte("1")}
	var surplus []string
	for e, err := range db.List(t.Context(), client.ListRequest{Values: true}) {
		if err != nil {
			t.Fatal(err)
		}
		if slices.Equal(e.Value, missing[e.Key]) {
			delete(missing, e.Key)
			continue
		}
		surplus = append(surplus, e.Key)
		changes = append(changes, e.Key+"="+string(e.Value))
	}
	for _, key := range slices.Sorted(maps.Keys(missing)) {
		if !slices.Contains(surplus, key) {
			changes = append(changes, "-"+key)
		}
	}

	if err := errors.Join(db.DeleteMany(t.Context(), surplus), db.PutMany(t.Context(), missing)); err != nil {
		t.Fatal(err)
	}
	return changes
}

// run makes a call of the table, and returns the words of a call that reads.
func (a *arguments) run(t *testing.T, call string, db *client.Client, address string) (words []string, err error) {
	ctx := t.Context()
	key := cmp.Or(a.Key, "b")
	keys := client.Range{Prefix: optional(a.Prefix), Start: a.Start, End: optional(a.End), Limit: optional(a.Limit)}
	write := client.WriteRequest{
		Key: key, TTL: optional(a.TTL), IfVersion: optional(a.IfVersion),
		Level: a.Consistency, IdempotencyKey: a.IdempotencyKey,
	}
	if a.ExpiresAt != nil {
		write.ExpiresAt = time.UnixMilli(*a.ExpiresAt)
	}
	two := []byte("2")

	switch call {
	case "client":
		_, err = dial(t, address, client.Options{
			Tenant: a.Tenant, Level: a.Consistency, Timeout: a.Timeout,
			Token: a.Token, CA: a.CA, Cert: a.Cert, Key: a.Key,
		}).Get(ctx, key)
		words = []string{key}
	case "get":
		_, err = db.Read(ctx, client.ReadRequest{Key: key, Level: a.Consistency})
		words = []string{key}
	case "put":
		write.Value = two
		_, err = db.Write(ctx, write)
	case "delete":
		write.Delete = true
		_, err = db.Write(ctx, write)
	case "increment":
		_, err = db.Increment(ctx, client.IncrementRequest{
			Key: key, Delta: a.Delta, Initial: a.Initial, Min: a.Min, Max: a.Max,
			TTL: optional(a.TTL), IdempotencyKey: a.IdempotencyKey,
		})
	case "get_many":
		values, err := db.GetMany(ctx, a.Keys)
		return slices.Sorted(maps.Keys(values)), err
	case "delete_many":
		err = db.DeleteMany(ctx, a.Keys)
	case "delete_range":
		_, err = db.DeleteRange(ctx, keys)
	case "range", "keys", "stats", "atomic_range", "atomic_keys":
		return a.list(ctx, db, call)
	case "watch":
		return a.watch(ctx, db)
	case "lease":
		lease, err := db.Lease(ctx, client.LeaseRequest{
			Name: "l", TTL: orZero(a.TTL), Margin: a.Margin, Holder: a.Holder, Value: a.Value,
		})
		if err != nil {
			return nil, err
		}
		return nil, lease.Release()
	case "commit":
		return commitParts(ctx, db, a.transaction())
	case "compare_range":
		return compareOnly(ctx, db, client.IfNotEmpty(keys))
	case "compare_version":
		return compareOnly(ctx, db, client.IfVersion(key, a.Version))
	case "compare_lease":
		return compareOnly(ctx, db, client.IfLease("l", a.FencingToken))
	case "step_put":
		return stepOnly(ctx, db, client.Step{
			Kind: client.StepWrite, Key: key, Value: two, TTL: optional(a.TTL), ExpiresAt: write.ExpiresAt,
		})
	case "step_increment":
		return stepOnly(ctx, db, client.Step{
			Kind: client.StepIncrement, Key: key, Delta: a.Delta, Initial: a.Initial, Min: a.Min,
			Max: a.Max, TTL: optional(a.TTL),
		})
	case "step_get_range":
		return stepOnly(ctx, db, client.Step{Kind: client.StepReadRange, Range: keys})
	case "step_delete_range":
		return stepOnly(ctx, db, client.Step{Kind: client.StepDeleteRange, Range: keys})
	case "tx_increment":
		err = db.Transact(ctx, func(tx *client.Tx) error {
			tx.Increment(client.IncrementRequest{
				Key: key, Delta: a.Delta, Initial: a.Initial, Min: a.Min, Max: a.Max, TTL: optional(a.TTL),
			})
			return nil
		})

	case "tx_put":
		err = db.Transact(ctx, func(tx *client.Tx) error {
			tx.PutTTL(key, two, *cmp.Or(a.TTL, new(client.Forever)))
			return nil
		})
	case "tx_range":
		err = db.Transact(ctx, func(tx *client.Tx) error {
			entries, err := tx.List(keys)
			words = keysOfEntries(entries)
			return err
		})
	default:
		t.Fatalf("unknown call %q", call)
	}
	return words, err
}

func (a *arguments) list(ctx context.Context, db *client.Client, call string) (keys []string, err error) {
	r := client.ListRequest{
		Prefix: orZero(a.Prefix), Start: a.Start, End: orZero(a.End), Limit: orZero(a.Limit),
		After: a.After, Delimiter: a.Delimiter,
		Values: strings.HasSuffix(call, "range"), Metadata: call == "stats", Atomic: strings.HasPrefix(call, "atomic"),
	}
	for e, err := range db.List(ctx, r) {
		if err != nil {
			return nil, err
		}
		keys = append(keys, e.Key)
	}
	return keys, nil
}

// watch returns the keys with which a watch begins.
func (a *arguments) watch(ctx context.Context, db *client.Client) (keys []string, err error) {
	for update, err := range db.Watch(ctx, client.WatchRequest{Prefix: orZero(a.Prefix), Token: a.ResumeToken}) {
		if err != nil {
			return nil, err
		}
		for _, change := range update.Changes {
			keys = append(keys, change.Key)
		}
		if !update.Resync {
			break
		}
	}
	slices.Sort(keys)
	return keys, nil
}

// transaction returns the request whose comparisons and steps the arguments name.
func (a *arguments) transaction() client.TransactRequest {
	comparisons := map[string]client.Comparison{"present": client.IfPresent("b"), "absent": client.IfAbsent("b")}
	steps := map[string]client.Step{
		"put":    {Kind: client.StepWrite, Key: "b", Value: []byte("2")},
		"delete": {Kind: client.StepDelete, Key: "b"},
	}
	return client.TransactRequest{
		Compare: lookUp(comparisons, a.Compare), Then: lookUp(steps, a.Then), Otherwise: lookUp(steps, a.Otherwise),
		IdempotencyKey: a.IdempotencyKey,
	}
}

func lookUp[T any](known map[string]T, names []string) (all []T) {
	for _, name := range names {
		all = append(all, known[name])
	}
	return all
}

func commitParts(ctx context.Context, db *client.Client, r client.TransactRequest) ([]string, error) {
	done, err := db.Commit(ctx, r)
	if !done.Matched {
		return nil, err
	}
	return []string{"matched"}, nil
}

func compareOnly(ctx context.Context, db *client.Client, c client.Comparison) ([]string, error) {
	return commitParts(ctx, db, client.TransactRequest{Compare: []client.Comparison{c}})
}

func stepOnly(ctx context.Context, db *client.Client, s client.Step) ([]string, error) {
	done, err := db.Commit(ctx, client.TransactRequest{Then: []client.Step{s}})
	if err != nil {
		return nil, err
	}
	return keysOfEntries(done.Results[0].Entries), nil
}

func keysOfEntries(entries []client.Entry) (keys []string) {
	for _, e := range entries {
		keys = append(keys, e.Key)
	}
	return keys
}

func TestLeaseTTLDoesNotRoundToTheDefault(t *testing.T) {
	address, _ := serve(t, plain{coordinators[0]}, "", nil)
	db := dial(t, address, client.Options{Tenant: newTenant(t)})
	_, err := db.Lease(t.Context(), client.LeaseRequest{Name: "l", TTL: time.Microsecond})
	if !errors.Is(err, client.ErrInvalidRequest) {
		t.Errorf("got %v, want an invalid request", err)
	}
}
