package goclient

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
)

// tableCall is a call in testdata/calls.json, which describes its format.
type tableCall struct {
	Call, Key, Value, Prefix, Start, End string
	After, Delimiter                     string
	Save, Error                          string
	Outcome                              client.Outcome
	Want                                 map[string]any
	Consistency                          client.Level
	Reverse                              bool
	Limit                                int

	IfAbsent       bool            `json:"if_absent"`
	IfPresent      bool            `json:"if_present"`
	IfVersion      json.RawMessage `json:"if_version"`
	TTLMs          int64           `json:"ttl_ms"`
	KeepTTL        bool            `json:"keep_ttl"`
	ExpiresAtMs    *int64          `json:"expires_at_ms"`
	IdempotencyKey string          `json:"idempotency_key"`
	By, Min, Max   *int64          `json:",string"`
	Initial        int64           `json:",string"`

	Keys, Puts, Deletes []string
	Test                string
	Atomic              bool
}

func TestTableOfCalls(t *testing.T) {
	file, err := os.Open("../../../../testdata/calls.json")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var table struct {
		About []string
		Rows  []struct {
			Name        string
			Consistency client.Level
			Calls       []tableCall
		}
	}
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&table); err != nil || len(table.Rows) == 0 {
		t.Fatal("no rows: ", err)
	}
	address, _ := serve(t, plain{coordinators[0]}, "", nil)
	for _, row := range table.Rows {
		t.Run(row.Name, func(t *testing.T) {
			// A tenant for each row takes the place of a prefix.
			c := dial(t, address, client.Options{Tenant: newTenant(t), Level: row.Consistency, IdempotentWrites: true})
			versions := map[string]string{}
			for i, call := range row.Calls {
				got, err := call.run(t.Context(), c, versions)
				if !call.expects(err) {
					t.Fatalf("call %d: %v, want %q %s", i, err, call.Error, call.Outcome)
				}
				for field, want := range call.Want {
					if field == "version" {
						want = versions[want.(string)]
					}
					if !reflect.DeepEqual(got[field], want) {
						t.Fatalf("call %d: %s is %v, want %v", i, field, got[field], want)
					}
				}
			}
		})
	}
}

func (c *tableCall) expects(err error) bool {
	if c.Error == "" {
		return err == nil
	}
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Reason == c.Error && (c.Outcome == "" || e.Outcome == c.Outcome)
}

func (c *tableCall) run(ctx context.Context, db *client.Client, versions map[string]string) (map[string]any, error) {
	switch c.Call {
	case "get":
		r, err := db.Read(ctx, client.ReadRequest{Key: c.Key, Level: c.Consistency})
		if errors.Is(err, client.ErrKeyNotFound) {
			return nil, nil
		}
		return map[string]any{"value": string(r.Value), "version": r.Version, "expires": !r.ExpiresAt.IsZero()}, err
	case "stat":
		e, err := db.Stat(ctx, c.Key)
		if errors.Is(err, client.ErrKeyNotFound) {
			return nil, nil
		}
		return map[string]any{"size": float64(e.Size), "version": e.Version, "expires": !e.ExpiresAt.IsZero()}, err
	case "put", "delete":
		r, err := c.write(ctx, db, versions[strings.Trim(string(c.IfVersion), `"`)])
		versions["$"+c.Save] = r.Version
		return map[string]any{"version": r.Version, "duplicate": r.Duplicate}, err
	case "increment":
		r := client.IncrementRequest{
			Key: c.Key, Delta: 1, Min: c.Min, Max: c.Max, Initial: c.Initial, IdempotencyKey: c.IdempotencyKey,
		}
		if c.By != nil {
			r.Delta = *c.By
		}
		n, err := db.Increment(ctx, r)
		return map[string]any{"value": fmt.Sprint(n)}, err
	case "keys":
		keys := []any{}
		r := client.ListRequest{Prefix: c.Prefix, Start: c.Start, End: c.End, Reverse: c.Reverse, Limit: c.Limit}
		r.After = c.After
		r.Delimiter = c.Delimiter
		r.Atomic = c.Atomic
		for e, err := range db.List(ctx, r) {
			if err != nil {
				return nil, err
			}
			keys = append(keys, e.Key)
		}
		return map[string]any{"keys": keys}, nil
	}
	return c.onRange(ctx, db, versions)
}

func (c *tableCall) onRange(ctx context.Context, db *client.Client, saved map[string]string) (map[string]any, error) {
	r := client.Range{
		Prefix: unlessZero(c.Prefix), Start: c.Start, End: unlessZero(c.End),
		Reverse: c.Reverse, Limit: unlessZero(c.Limit),
	}
	request := client.TransactRequest{IdempotencyKey: c.IdempotencyKey}
	var found client.StepResult
	var done client.TransactResult
	var err error
	switch c.Call {
	case "delete_many":
		err = db.DeleteMany(ctx, c.Keys)
	case "delete_range":
		found.Deleted, err = db.DeleteRange(ctx, r)
	case "tx_range":
		err = db.Transact(ctx, func(tx *client.Tx) (err error) {
			for _, key := range c.Puts {
				tx.Put(key, []byte("own"))
			}
			for _, key := range c.Deletes {
				tx.Delete(key)
			}
			found.Entries, err = tx.List(r)
			return err
		})
	case "compare_range":
		tests := map[string]client.Comparison{"empty": client.IfEmpty(r), "not_empty": client.IfNotEmpty(r)}
		request.Compare = []client.Comparison{cmp.Or(tests[c.Test], client.IfRangeVersion(r, saved[c.Test]))}
		done, err = db.Commit(ctx, request)
	case "get_range":
		request.Then = []client.Step{{Kind: client.StepReadRange, Range: r, Values: true}}
		done, err = db.Commit(ctx, request)
	case "step_delete_range":
		request.Then = []client.Step{{Kind: client.StepDeleteRange, Range: r}}
		done, err = db.Commit(ctx, request)
	default:
		err = fmt.Errorf("unknown call %q", c.Call)
	}
	if len(done.Results) > 0 {
		found = done.Results[0]
	}
	saved["$"+c.Save] = found.Version
	entries := []any{}
	for _, e := range found.Entries {
		entries = append(entries, e.Key+"="+string(e.Value))
	}
	return map[string]any{
		"matched": done.Matched, "entries": entries, "deleted": float64(found.Deleted), "last_key": found.LastKey,
	}, err
}

func (c *tableCall) write(ctx context.Context, db *client.Client, version string) (client.WriteResult, error) {
	r := client.WriteRequest{
		Key: c.Key, Value: []byte(c.Value), Delete: c.Call == "delete", Level: c.Consistency,
		IfAbsent: c.IfAbsent, IfPresent: c.IfPresent, IdempotencyKey: c.IdempotencyKey,
		TTL: unlessZero(time.Duration(c.TTLMs) * time.Millisecond), KeepTTL: c.KeepTTL,
	}
	if c.ExpiresAtMs != nil {
		r.ExpiresAt = time.UnixMilli(*c.ExpiresAtMs)
	}
	if c.IfVersion != nil {
		r.IfVersion = version
	}
	return db.Write(ctx, r)
}
