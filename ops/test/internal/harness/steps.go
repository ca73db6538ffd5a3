package harness

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// numbered is a key whose writes are numbered from 1. A read may return any write from acknowledged to issued.
type numbered struct{ acknowledged, issued, size int }

// valueOf returns the value of a key's write number n. The value cannot be compressed.
func valueOf(key string, n, size int) []byte {
	value := make([]byte, size)
	rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, key, " ", n))).Read(value)
	copy(value, fmt.Sprint(n, " "))
	return value
}

func (l *Load) key(key string) numbered {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.keys[key]
}

func (l *Load) setKey(key string, state numbered) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys[key] = state
}

// Keys returns the keys of Write in random order.
func (l *Load) Keys() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.keys))
}

// Put stores a value, as the Go client's method does.
type Put func(ctx context.Context, key string, value []byte) error

// Write gives a key its next value. The writes of a key must not overlap, and have one size of at least 10 bytes.
func (l *Load) Write(put Put, key string, size int) error {
	before := l.key(key)
	n := before.issued + 1
	l.setKey(key, numbered{acknowledged: before.acknowledged, issued: n, size: size})
	if err := put(l.t.Context(), key, valueOf(key, n, size)); err != nil {
		return fmt.Errorf("write %s: %w", key, err)
	}
	l.setKey(key, numbered{acknowledged: n, issued: n, size: size})
	return nil
}

// Read fails the test unless a key of Write has its last acknowledged value or a later one.
func (l *Load) Read(c *client.Client, key string) error {
	oldest := l.key(key).acknowledged
	got, err := c.Get(l.t.Context(), key)
	if err != nil && !errors.Is(err, client.ErrKeyNotFound) {
		return fmt.Errorf("read %s: %w", key, err)
	}
	now := l.key(key)
	number, _, _ := bytes.Cut(got, []byte(" "))
	n, _ := strconv.Atoi(string(number)) // An absent key has the number 0.
	if n < oldest || n > now.issued || (err == nil && !bytes.Equal(got, valueOf(key, n, now.size))) {
		l.t.Errorf("%s holds %.20q (%d bytes), want one of the writes %d to %d", key, got, len(got), oldest, now.issued)
	}
	return nil
}

// OwnKeys returns a step that in turn writes one of the worker's own keys, and reads that key.
func (l *Load) OwnKeys(c *client.Client) Step {
	return func(worker, n int) error {
		key := fmt.Sprintf("own/%d/%d", worker, n/2%100)
		if n%2 == 0 {
			return l.Write(c.Put, key, 16)
		}
		return l.Read(c, key)
	}
}

// Registers returns a step that reads, writes or deletes one of so many keys, which all workers share.
func (l *Load) Registers(c *client.Client, keys int) Step {
	return func(worker, n int) error {
		req := client.WriteRequest{Key: fmt.Sprint("register/", rand.N(keys))}
		switch kind := rand.N(10); {
		case kind < 5:
			return l.History.Read(c, worker, req.Key)
		case kind < 9:
			req.Value = fmt.Append(nil, worker, "-", n)
		default:
			req.Delete = true
		}
		_, err := l.History.Write(c, worker, req)
		return err
	}
}

// add adds to the acknowledged sum of a key, and returns the new sum.
func (l *Load) add(key string, delta int64) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sums[key] += delta
	return l.sums[key]
}

// counting returns a step that raises a counter of the worker's own, whose next value is therefore known. After a
// failure, the next step repeats the request with the same idempotency key, and must take effect only once.
func (l *Load) counting(prefix string, raise func(counter, idempotencyKey string) (int64, error)) Step {
	return func(worker, _ int) error {
		counter := fmt.Sprint(prefix, worker)
		got, err := raise(counter, fmt.Sprint(counter, "/", l.add(counter, 0)))
		if err != nil {
			return fmt.Errorf("raise %s: %w", counter, err)
		}
		if want := l.add(counter, 1); got != want {
			l.t.Errorf("%s is %d after %d increments", counter, got, want)
		}
		return nil
	}
}

// Increments returns a step that increments the worker's counter exactly once.
func (l *Load) Increments(c *client.Client) Step {
	return l.counting("increments/", func(counter, id string) (int64, error) {
		return c.Increment(l.t.Context(), client.IncrementRequest{Key: counter, Delta: 1, IdempotencyKey: id})
	})
}

// AutomaticIncrements is like Increments, but leaves the idempotency key to c, and so tolerates no failure.
func (l *Load) AutomaticIncrements(c *client.Client) Step {
	return l.counting("automatic/", func(counter, _ string) (int64, error) {
		return c.Increment(l.t.Context(), client.IncrementRequest{Key: counter, Delta: 1})
	})
}

// Account begins the keys of Transfers, which end with a number from 0.
const Account = "account/"

// Transfers returns a step that moves an amount exactly once between two of so many accounts, which all workers share.
func (l *Load) Transfers(c *client.Client, accounts int) Step {
	return l.counting("transfers/", func(counter, id string) (int64, error) {
		random := rand.New(rand.NewChaCha8(sha256.Sum256([]byte(id)))) // A repetition must be the same request.
		from := fmt.Sprint(Account, random.IntN(accounts))
		to := fmt.Sprint(Account, random.IntN(accounts))
		amount := 1 + random.Int64N(1_000_000)
		result, err := c.Commit(l.t.Context(), client.TransactRequest{IdempotencyKey: id, Then: []client.Step{
			{Kind: client.StepIncrement, Key: counter, Delta: 1},
			{Kind: client.StepIncrement, Key: from, Delta: -amount},
			{Kind: client.StepIncrement, Key: to, Delta: amount},
		}})
		if err != nil {
			return 0, err
		}
		l.add(from, -amount)
		l.add(to, amount)
		return strconv.ParseInt(string(result.Results[0].Value), 10, 64)
	})
}

// Total returns the sum of all accounts, which Transfers does not change. There must be an account.
func (e Endpoint) Total() (total int64) {
	e.T.Helper()
	found := false
	accounts := client.ListRequest{Prefix: Account, Values: true}
	for entry, err := range e.Client(client.Options{}).List(e.T.Context(), accounts) {
		must.Succeed(e.T, err)
		balance, err := strconv.ParseInt(string(entry.Value), 10, 64)
		must.Succeed(e.T, err)
		total += balance
		found = true
	}
	if !found {
		e.T.Errorf("%s has no account", e.GRPC)
	}
	return total
}
