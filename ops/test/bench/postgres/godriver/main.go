//go:build linux

// Godriver makes the calls of `make bench-postgres` in Go. ../driver.py describes them.
//
//	godriver go|pgx
//
// It is also compiled with the client of an older checkout, and then without queries.go if that client lacks its calls.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// work makes one call, and returns its result.
type work func(context.Context) (int, error)

// system decodes the calls of a worker.
type system interface {
	prepare(tenant string, worker int, encoded json.RawMessage) (work, error)
}

type job struct {
	Tenant  string
	Workers [][]json.RawMessage
}

type answer struct {
	Result  int     `json:"result"`
	CPU     float64 `json:"cpu"`
	Seconds float64 `json:"seconds"`
	Error   string  `json:"error,omitempty"`
}

func main() {
	var s system = pairDB{}
	if slices.Contains(os.Args, "pgx") {
		s = postgres{}
	}
	in := json.NewDecoder(os.Stdin)
	for j := new(job); in.Decode(j) == nil; j = new(job) {
		a, err := j.run(s)
		if err != nil {
			a.Error = err.Error()
		}
		if err := json.NewEncoder(os.Stdout).Encode(a); err != nil {
			log.Fatal(err)
		}
	}
}

func (j *job) run(s system) (a answer, failure error) {
	workers := make([][]work, len(j.Workers))
	for i, calls := range j.Workers {
		for _, encoded := range calls {
			w, err := s.prepare(j.Tenant, i, encoded)
			if err != nil {
				return a, err
			}
			workers[i] = append(workers[i], w)
		}
	}

	var mu sync.Mutex
	var all sync.WaitGroup
	before := cpuSeconds()
	for _, calls := range workers {
		all.Go(func() {
			for _, w := range calls {
				began := time.Now()
				found, err := w(context.Background())
				mu.Lock()
				a.Result += found
				a.Seconds += time.Since(began).Seconds()
				failure = cmp.Or(failure, err)
				mu.Unlock()
			}
		})
	}
	all.Wait()
	a.CPU = cpuSeconds() - before
	return a, failure
}

func cpuSeconds() float64 {
	var used syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used) // It fails only for invalid arguments.
	return time.Duration(used.Utime.Nano() + used.Stime.Nano()).Seconds()
}

// call has the arguments of all ops.
type call struct {
	Op, Key, Prefix, Token, Name     string
	Keys, By, Sum, Max               []string
	Doc                              json.RawMessage
	Docs                             map[string]json.RawMessage
	Add, Set                         map[string]any
	Where                            client.Where
	AnyOf                            []client.Where `json:"any_of"`
	OrderBy                          []string       `json:"order_by"`
	CountUpTo                        int            `json:"count_up_to"`
	Include                          map[string][]string
	Limit, Offset, Changes           int
	Atomic, Scan, Reverse, Returning bool
	Calls                            []call
}

// tenant is the client of one tenant.
type tenant struct {
	*client.Client
	versions sync.Map // versions has the version of each key that put_if has written.
}

// pairDB has the tenants by their ids.
type pairDB map[string]*tenant

func (p pairDB) prepare(id string, _ int, encoded json.RawMessage) (work, error) {
	if p[id] == nil {
		db, err := client.Dial(os.Getenv("COORDINATOR_ADDR"), client.Options{
			Tenant: id, CA: os.Getenv("COORDINATOR_CA"), Token: os.Getenv("COORDINATOR_TOKEN"),
			Timeout:          20 * time.Second, // With more, writes have no stamp.
			IdempotentWrites: true,             // That is not the default of an older checkout.
		})
		if err != nil {
			return nil, err
		}
		p[id] = &tenant{Client: db}
	}
	var c call
	err := json.Unmarshal(encoded, &c)
	for _, where := range append(c.AnyOf, c.Where) {
		for field, test := range where {
			if operators, ok := test.(map[string]any); ok {
				where[field] = client.Where(operators)
			}
		}
	}
	return func(ctx context.Context) (int, error) { return p[id].make(ctx, &c) }, err
}

func (c *call) query() client.Query {
	return client.Query{
		Prefix: c.Prefix, Where: c.Where, OrderBy: c.OrderBy, Reverse: c.Reverse,
		Limit: c.Limit, Offset: c.Offset, Scan: c.Scan,
	}
}

func (db *tenant) make(ctx context.Context, c *call) (int, error) {
	switch c.Op {
	case "get":
		_, err := db.Get(ctx, c.Key)
		return 1, err
	case "put":
		return 1, db.Put(ctx, c.Key, c.Doc)
	case "put_if":
		version, known := db.versions.Load(c.Key)
		request := client.WriteRequest{Key: c.Key, Value: c.Doc, IfAbsent: !known}
		if known {
			request.IfVersion = version.(string)
		}
		written, err := db.Write(ctx, request)
		db.versions.Store(c.Key, written.Version)
		return 1, err
	case "update":
		return 1, db.Update(ctx, c.Key, func([]byte) ([]byte, error) { return c.Doc, nil })
	case "patch":
		sums, err := db.Patch(ctx, client.PatchRequest{Key: c.Key, Add: map[string]any{"cents": 1}})
		return len(sums), err
	case "get_many":
		found, err := db.GetMany(ctx, c.Keys)
		return len(found), err
	case "put_many":
		values := make(map[string][]byte, len(c.Docs))
		for key, doc := range c.Docs {
			values[key] = doc
		}
		return len(values), db.PutMany(ctx, values)
	case "delete_many":
		return len(c.Keys), db.DeleteMany(ctx, c.Keys)
	case "delete_range":
		return db.DeleteRange(ctx, client.Range{Prefix: c.Prefix})
	case "list":
		request := client.ListRequest{Prefix: c.Prefix, Values: true, Limit: c.Limit, Atomic: c.Atomic}
		return length(db.List(ctx, request))
	case "count":
		return db.Count(ctx, c.query())
	case "count_by":
		return total(db.CountBy(ctx, c.By, c.query()))
	case "transaction", "book":
		return db.replace(ctx, c)
	case "gather":
		return db.gather(ctx, c.Calls)
	case "watch":
		return db.watch(ctx, c)
	case "tenant":
		admin := coordinatorpb.NewCoordinatorServiceClient(db.Conn())
		_, created := admin.CreateTenant(ctx, &coordinatorpb.CreateTenantRequest{TenantId: c.Name})
		_, deleted := admin.DeleteTenant(ctx, &coordinatorpb.DeleteTenantRequest{TenantId: c.Name})
		return 0, errors.Join(created, deleted)
	}
	if c.Op == "query" && c.AnyOf == nil {
		return length(db.Query(ctx, c.query()))
	}
	if newer, ok := any(db).(interface {
		makeQuery(context.Context, *call) (int, error)
	}); ok {
		return newer.makeQuery(ctx, c)
	}
	return 0, fmt.Errorf("this client cannot make the call %s", c.Op)
}

// replace reads a prefix and writes one key, or reads and writes the same keys.
func (db *tenant) replace(ctx context.Context, c *call) (result int, _ error) {
	err := db.Transact(ctx, func(tx *client.Tx) error {
		if c.Prefix != "" {
			found, err := tx.List(client.Range{Prefix: c.Prefix})
			tx.Put(c.Key, c.Doc)
			result = len(found) / 10
			return err
		}
		found, err := tx.GetMany(slices.Collect(maps.Keys(c.Docs)))
		for key, doc := range c.Docs {
			tx.Put(key, doc)
		}
		result = len(found)
		return err
	})
	return result, err
}

func (db *tenant) gather(ctx context.Context, calls []call) (int, error) {
	results := make([]int, len(calls))
	errs := make([]error, len(calls))
	var all sync.WaitGroup
	for i := range calls {
		all.Go(func() { results[i], errs[i] = db.make(ctx, &calls[i]) })
	}
	all.Wait()
	return results[len(calls)-1], errors.Join(errs...)
}

func (db *tenant) watch(ctx context.Context, c *call) (int, error) {
	seen := map[string]bool{}
	for update, err := range db.Watch(ctx, client.WatchRequest{Prefix: c.Prefix, Values: true, Token: c.Token}) {
		for _, change := range update.Changes {
			seen[change.Key] = true
		}
		if err != nil || len(seen) >= c.Changes {
			return len(seen), err
		}
	}
	return len(seen), nil
}

func length(entries iter.Seq2[client.Entry, error]) (n int, _ error) {
	for _, err := range entries {
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func total(groups []client.Group, err error) (n int, _ error) {
	for _, group := range groups {
		n += group.Count
	}
	return n, err
}
