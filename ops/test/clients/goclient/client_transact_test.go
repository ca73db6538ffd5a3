package goclient

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
)

func writeStep(key, value string) client.Step {
	return client.Step{Kind: client.StepWrite, Key: key, Value: []byte(value)}
}

func readStep(key string) client.Step { return client.Step{Kind: client.StepRead, Key: key} }

func commit(t *testing.T, c *client.Client, req client.TransactRequest) client.TransactResult {
	t.Helper()
	result, err := c.Commit(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// holds checks the values of keys, which alternate. The empty value stands for an absent key.
func holds(t *testing.T, c *client.Client, pairs ...string) {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		value, err := c.Get(t.Context(), pairs[i])
		if string(value) != pairs[i+1] || (err != nil && !errors.Is(err, client.ErrKeyNotFound)) {
			t.Errorf("%s is %q, %v, want %q", pairs[i], value, err, pairs[i+1])
		}
	}
}

func TestCommitChoosesABranch(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "a", "1")
		found := commit(t, c, client.TransactRequest{Then: []client.Step{readStep("a")}}).Results[0]
		e.put(t, "b", "")
		other := commit(t, c, client.TransactRequest{Then: []client.Step{readStep("b")}}).Results[0]
		for i, test := range []struct {
			comparison client.Comparison
			holds      bool
		}{
			{client.IfPresent("a"), true},
			{client.IfPresent("none"), false},
			{client.IfAbsent("none"), true},
			{client.IfAbsent("b"), false},
			{client.IfValue("a", []byte("1")), true},
			{client.IfValue("a", nil), false},
			{client.IfValue("b", nil), true},
			{client.IfValue("none", nil), false},
			{client.IfVersion("a", found.Version), true},
			{client.IfVersion("a", other.Version), false},
		} {
			result := commit(t, c, client.TransactRequest{
				Compare: []client.Comparison{client.IfPresent("b"), test.comparison},
				Then:    []client.Step{writeStep("ran", "true")}, Otherwise: []client.Step{writeStep("ran", "false")},
			})
			holds(t, c, "ran", fmt.Sprint(test.holds))
			if result.Matched != test.holds {
				t.Errorf("comparison %d: %+v", i, result)
			}
		}
	})
}

func TestStepsSeeEarlierSteps(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "old", "x")
		results := commit(t, c, client.TransactRequest{Then: []client.Step{
			{Kind: client.StepWrite, Key: "n", Value: []byte("5"), TTL: time.Minute},
			{Kind: client.StepIncrement, Key: "n", Delta: 2}, readStep("n"),
			readStep("old"), {Kind: client.StepDelete, Key: "old"}, readStep("old"),
		}}).Results
		n := results[2]
		if string(results[1].Value) != "7" || string(n.Value) != "7" || n.Version != "" ||
			time.Until(n.ExpiresAt).Round(time.Second) != time.Minute ||
			string(results[3].Value) != "x" || results[3].Version == "" || !results[5].Absent {
			t.Errorf("%+v", results)
		}
		holds(t, c, "n", "7", "old", "")
		time.Sleep(time.Minute)
		holds(t, c, "n", "")
	})
}

func TestRejectedTransactionsChangeNothing(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "text", "x")
		var many []client.Step
		for i := range coord.MaxTransactionKeys {
			many = append(many, readStep(fmt.Sprint(i)))
		}
		for _, test := range []struct {
			steps []client.Step
			kind  error
			says  string
		}{
			{[]client.Step{{Kind: client.StepIncrement, Key: "text", Delta: 1}}, client.ErrNotANumber, "step 1"},
			{
				[]client.Step{{Kind: client.StepIncrement, Key: "n", Delta: 2, Max: new(int64(1))}},
				client.ErrOutOfBounds, "step 1",
			},
			{[]client.Step{{Key: "k"}}, client.ErrInvalidRequest, "then[1]"},
			{[]client.Step{readStep("")}, client.ErrInvalidRequest, "then[1]"},
			{[]client.Step{writeStep(coord.RecordKey("c1/0"), "x")}, client.ErrInvalidRequest, "then[1]"},
			{[]client.Step{{Kind: client.StepRead, Key: "k", Delta: 1}}, client.ErrInvalidRequest, "then[1]"},
			{many, client.ErrInvalidRequest, "at most 2500"},
			{
				[]client.Step{writeStep("large", strings.Repeat("v", coord.MaxChangedBytes))},
				client.ErrInvalidRequest, "8 MiB",
			},
		} {
			_, err := c.Commit(t.Context(), client.TransactRequest{
				Then: append([]client.Step{writeStep("first", "1")}, test.steps...),
			})
			failed, _ := errors.AsType[*client.Error](err)
			if !errors.Is(err, test.kind) || !strings.Contains(err.Error(), test.says) ||
				failed.Outcome != client.NotApplied ||
				(failed.Step != nil && *failed.Step == 1) != (test.kind != client.ErrInvalidRequest) {
				t.Errorf("%#v, want %v with %q", err, test.kind, test.says)
			}
			holds(t, c, "first", "")
		}
	})
}

func TestFullResponsesOmitValues(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "large", strings.Repeat("v", 3<<20))
		e.put(t, "small", "v")
		req := client.TransactRequest{
			Then: []client.Step{readStep("large"), readStep("large"), readStep("small"), writeStep("k", "v")},
		}
		if r := commit(t, c, req).Results; len(r[0].Value) != 3<<20 || !r[1].Omitted || r[2].Omitted {
			t.Errorf("omitted: %v, %v, %v", r[0].Omitted, r[1].Omitted, r[2].Omitted)
		}
		req.IdempotencyKey = "once"
		for i := range 2 {
			r := commit(t, c, req)
			if r.Results[0].Omitted != r.Duplicate || string(r.Results[2].Value) != "v" || r.Duplicate != (i > 0) {
				t.Errorf("omitted: %v, duplicate: %v", r.Results[0].Omitted, r.Duplicate)
			}
		}
		req.Then = req.Then[1:]
		if _, err := c.Commit(t.Context(), req); !errors.Is(err, client.ErrIdempotencyKeyConflict) {
			t.Errorf("other steps with the same idempotency key: %v", err)
		}

		read := client.Step{Kind: client.StepReadRange, Range: client.Range{Prefix: "large"}, Values: true}
		req = client.TransactRequest{IdempotencyKey: "range", Then: []client.Step{read, writeStep("k", "v")}}
		if found := commit(t, c, req).Results[0].Entries[0]; len(found.Value) != 3<<20 {
			t.Errorf("a range has given %d bytes, omitted %t", len(found.Value), found.Omitted)
		}
	})
}

// addOne adds 1 to each key.
func addOne(keys ...string) func(*client.Tx) error {
	return func(tx *client.Tx) error {
		for _, key := range keys {
			value, _ := tx.Get(key)
			n, _ := strconv.Atoi(string(value))
			tx.Put(key, []byte(strconv.Itoa(n+1)))
		}
		return nil
	}
}

func TestTransactRunsAgain(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		var clients sync.WaitGroup
		for range 8 {
			clients.Go(func() {
				if err := c.Transact(t.Context(), addOne("a", "b", "b")); err != nil {
					t.Error(err)
				}
			})
		}
		clients.Wait()
		holds(t, c, "a", "8", "b", "16")

		// The first run sees a mixture of states, so its error does not count.
		runs := 0
		err := c.Transact(t.Context(), func(tx *client.Tx) error {
			a, _ := tx.Get("a")
			runs++
			if runs == 1 {
				commit(t, c, client.TransactRequest{Then: []client.Step{writeStep("a", "0"), writeStep("b", "0")}})
			}
			b, _ := tx.Get("b")
			tx.Put("c", a)
			return fmt.Errorf("%s %s", a, b)
		})
		holds(t, c, "c", "")
		if fmt.Sprint(err) != "0 0" {
			t.Errorf("%v, want the error of the second run", err)
		}
	})
}

func TestTransactInDoubt(t *testing.T) {
	t.Parallel()
	for _, idempotent := range []bool{false, true} {
		e := newEngine(t)
		address, _ := serve(t, e, "", nil)
		c := dial(t, address, client.Options{IdempotentWrites: idempotent})
		e.after = func(string) error {
			e.after = nil
			return &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}
		}
		err := c.Transact(testContext(t), addOne("a", "b"))
		failed, _ := errors.AsType[*client.Error](err)
		if (idempotent && err != nil) || (!idempotent && (failed == nil || failed.Outcome != client.InDoubt)) {
			t.Errorf("with an idempotency key: %v; %v", idempotent, err)
		}
		holds(t, c, "a", "1", "b", "1")
	}
}

func TestFailedReadEndsTransaction(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.before = func(_, _ bool, key string) error { return map[string]error{"b": coord.ErrTenantNotFound}[key] }
		if err := c.Transact(t.Context(), addOne("a", "b")); !errors.Is(err, client.ErrTenantNotFound) {
			t.Error(err)
		}
		holds(t, c, "a", "")
	})
}

func TestCacheSeesOwnTransactions(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		cache := c.Cache(client.CacheOptions{})
		defer cache.Close()
		for i := range 20 {
			want := fmt.Sprint(i)
			commit(t, c, client.TransactRequest{Then: []client.Step{writeStep("a", want), writeStep("b", want)}})
			if value, err := cache.Get(t.Context(), "b"); string(value) != want {
				t.Errorf("%q, %v, want %s", value, err, want)
			}
			time.Sleep(time.Duration(i*i) * time.Millisecond)
		}
	})
}

func TestTransactionsOverHTTP(t *testing.T) {
	t.Parallel()
	s := serveHTTP(t)
	const transfer = `{"compare":[{"key":"b","absent":true}],"then":[{"kind":"KIND_WRITE","key":"b",` +
		`"value":"eA=="},{"kind":"KIND_INCREMENT","key":"a","delta":"3"}],` +
		`"otherwise":[{"kind":"KIND_READ","key":"b"}]}`
	for _, test := range []struct {
		body, idempotencyKey string
		status               int
		says                 string
	}{
		{transfer, "1", 200, `"matched":true`},
		{transfer, "1", 200, `"is_duplicate":true`},
		{transfer, "2", 200, `"matched":false,"results":[{"absent":false,"value":"eA=="`},
		{`{"then":[{"kind":"KIND_DELETE","key":"a"}]}`, "2", 409, "IDEMPOTENCY_KEY_CONFLICT"},
		{`{"then":[{"kind":"KIND_DELETE","key":"a"}],"compares":[]}`, "3", 400, "compares"},
		{`{"then":[{"kind":"KIND_DELETE","key":"a"}],"tenant_id":"other"}`, "3", 400, "tenant_id"},
		{`{"then":[{"kind":"KIND_WRITE","key":"a","value":"plain text"}]}`, "3", 400, "base64"},
		{`{"then":[{"kind":"write","key":"a","text":"x","value":"eA=="}]}`, "3", 400, "duplicate field"},
		{`{"then":[{"kind":"write","key":"a","text":null}]}`, "3", 400, "must be a string"},
		{`{"then":[{"kind":"read","key":"a"},{"kind":"put","key":"a"}]}`, "3", 400, `\"put\"`},
		{`{"compare":[{"key":"b","text":"x"}]}`, "4", 200, `"matched":true`},
		{`{"compare":[{"key":"b","text":"eA=="}]}`, "5", 200, `"matched":false`},
		{`{}`, "3", 400, "empty"},
	} {
		response, text := s.send("POST /v1/tenants/TENANT/transactions", test.body,
			"Content-Type: application/json", "Idempotency-Key: "+test.idempotencyKey)
		if response.StatusCode != test.status || !strings.Contains(text, test.says) || s.value("a") != "3" {
			t.Errorf("%s: %s %s, and a is %s", test.body, response.Status, text, s.value("a"))
		}
	}
}

// Each spelling of a transaction is the same request, over HTTP and on the command line.
func TestTransactionFileWorksOverHTTP(t *testing.T) {
	t.Parallel()
	const short = `{"then": [{"kind": "increment", "key": "n", "delta": 60, "min": 0},
		{"kind": "write", "key": "fruit", "text": "pear"}]}` // "pear" is also valid base64.
	const long = `{"then": [{"kind": "KIND_INCREMENT", "key": "n", "delta": "60", "min": 0},
		{"kind": "KIND_WRITE", "key": "fruit", "value_base64": "cGVhcg=="}]}`

	s := serveHTTP(t)
	for _, file := range []string{short, long} {
		response, text := s.send("POST /v1/tenants/TENANT/transactions", file, "Idempotency-Key: once")
		if response.StatusCode != 200 || s.value("n") != "60" || s.value("fruit") != "pear" {
			t.Errorf("%s: %s; n is %q, and fruit is %q", file, text, s.value("n"), s.value("fruit"))
		}

		run := commandLine(t, newEngine(t))
		run("transact -", file, 0, "incremented n = 60\nstored fruit\n", "")
		run("keys -atomic -values", "", 0, "fruit\tpear\nn\t60\n", "")
	}
}

func TestTransactKeepsExpiryAndCollections(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, _ *engine, c *client.Client) {
		lifetimes := map[string]time.Duration{
			"kept": time.Hour, "replaced": 0, "shortened": time.Minute, "permanent": 0, "recreated": 0,
		}
		for key := range lifetimes {
			commit(t, c, client.TransactRequest{
				Then: []client.Step{{Kind: client.StepWrite, Key: key, TTL: time.Hour}},
			})
		}
		if err := c.Transact(t.Context(), func(tx *client.Tx) error {
			tx.Put("replaced", nil)
			tx.PutTTL("shortened", nil, time.Minute)
			tx.PutTTL("permanent", nil, client.Forever)
			tx.Delete("recreated")
			return addOne("kept", "shortened", "recreated")(tx)
		}); err != nil {
			t.Fatal(err)
		}
		for key, want := range lifetimes {
			found, err := c.Read(t.Context(), client.ReadRequest{Key: key})
			if got := max(time.Until(found.ExpiresAt), 0).Round(time.Minute); err != nil || got != want {
				t.Errorf("%s expires in %v, error %v, want %v", key, got, err, want)
			}
		}

		_, err := c.Write(t.Context(), client.WriteRequest{
			Key:   "list",
			Raw:   true,
			Type:  "list",
			Value: collection.Encode(coord.TypeList, []collection.Member{{Name: []byte("a")}}),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Transact(t.Context(), addOne("other", "list")); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("a collection was read and put again: %v", err)
		}
		holds(t, c, "other", "", "list", `["a"]`)
	})
}

func TestReplayedRefusalIsADuplicate(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		for key, order := range map[string]func(key string) error{
			"increment": func(key string) error {
				_, err := c.Increment(t.Context(), client.IncrementRequest{
					Key: key, Delta: -10, Min: new(int64), IdempotencyKey: key,
				})
				return err
			},
			"transaction": func(key string) error {
				debit := client.Step{Kind: client.StepIncrement, Key: key, Delta: -10, Min: new(int64)}
				_, err := c.Commit(t.Context(), client.TransactRequest{Then: []client.Step{debit}, IdempotencyKey: key})
				return err
			},
		} {
			for _, duplicate := range []bool{false, true} {
				var refusal *client.Error
				err := order(key)
				if !errors.Is(err, client.ErrOutOfBounds) || !errors.As(err, &refusal) ||
					refusal.Duplicate != duplicate {
					t.Errorf("%s: got %#v, want a refusal with Duplicate = %t", key, err, duplicate)
				}
				e.put(t, key, "100")
			}
		}
	})
}

func TestTransactRunsAgainAfterAFailureOnMixedReads(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.before = func(_, _ bool, key string) error { return map[string]error{"dir/": entry.ErrNoAdmin}[key] }
		for name, use := range map[string]func(*client.Tx, []byte){
			"forbidden":     func(tx *client.Tx, v []byte) { _, _ = tx.Get("dir/" + string(v)) },
			"panic":         func(_ *client.Tx, v []byte) { _ = v[0] },
			"invalid read":  func(tx *client.Tx, v []byte) { _, _ = tx.Get(string(v)) },
			"invalid write": func(tx *client.Tx, v []byte) { tx.Put(string(v), nil) },
		} {
			for _, mixed := range []bool{true, false} {
				e.put(t, "head", "absent")
				e.put(t, "next", "other")
				runs := 0
				failed := true
				func() {
					defer func() { _ = recover() }()
					failed = nil != c.Transact(t.Context(), func(tx *client.Tx) error {
						runs++
						head, _ := tx.Get("head")
						if mixed && runs == 1 {
							e.put(t, "head", "next")
						}
						value, _ := tx.Get(string(head))
						use(tx, value)
						return nil
					})
				}()
				if failed == mixed || (runs == 2) != mixed {
					t.Errorf("%s, mixed %t: %d runs, failed %t", name, mixed, runs, failed)
				}
			}
		}
	})
}
