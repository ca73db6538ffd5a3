//go:build ci || soak

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	driver "github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const accounts = 8

// account returns a key. Half of the accounts share a hash tag, so a transfer has one tag or two.
func account(i int) string { return fmt.Sprintf("account-{%d}-%d", 2*i/accounts, i) }

// bank counts what the transfers of a round have shown. The round's mutex protects it.
type bank struct {
	transfers, audits int
	deaths            []death
	locksLeft         int // deaths after which an account was locked

	highest [accounts]int64 // highest has the highest serial number of each account.
	// These map accounts with serial numbers to the ids of transfers, and ids to serial numbers.
	owners, serials sync.Map
}

// death is a read of all accounts just after a coordinator was killed.
type death struct {
	failure
	survivor *server // through which they were read
}

// A burst is burstLength requests on the same accounts, burstSize at a time, so that transfers share commits.
const burstLength, burstSize = 64, 16

// maxBursts is how many bursts compete for the accounts. More coordinators than that alternate.
const maxBursts = 3

// bankThrough moves amounts between accounts through a client and Redis in one burst, and checks
// that their total stays 0.
func (r *round) bankThrough(ctx context.Context, c caller, s *server, rng *rand.Rand) {
	order := rng.Perm(accounts)
	amount := 1 + rng.Int64N(1000)
	from := order[0]
	to := order[1]
	shared := fmt.Sprint(rng.Uint64())
	r.mu.Lock()
	earlier := r.bank.highest[from]
	r.mu.Unlock()
	// The members of a batch fail together, so only the first failure of a burst is judged.
	var failed atomic.Bool
	count := func(f failure) {
		if f.err == nil || !failed.Swap(true) {
			r.count(c, f)
		}
	}
	var running errgroup.Group
	running.SetLimit(burstSize)
	for i := 0; i < burstLength && ctx.Err() == nil; i++ {
		kind := rng.IntN(40)
		own := fmt.Sprint(rng.Uint64())
		short := time.Duration(rng.Int64N(int64(100 * time.Millisecond)))
		t := transfer{from: from, to: to, amount: amount, id: own, earlier: earlier}
		switch rng.IntN(6) {
		case 0:
			t.keyed = true
		case 1:
			t.keyed = true
			t.id = shared
		}
		running.Go(func() error {
			switch began := time.Now(); {
			case kind < 17:
				err := r.commit(context.Background(), c, t)
				count(failure{what: "transfer", from: began, write: true, keyed: t.keyed, err: err})
			case kind < 19:
				hurried, cancel := context.WithTimeout(ctx, short)
				defer cancel()
				_ = r.commit(hurried, r.golang, t) // A short deadline is reason enough to fail.
			case kind < 38:
				r.transferred(transferWithRedis(ctx, s, account(from), account(to), amount))
			case kind < 39:
				count(failure{what: "audit", from: began, err: r.audit(c)})
			default:
				var balances *driver.SliceCmd
				if withRedis(ctx, s, func(p driver.Pipeliner) { balances = p.MGet(ctx, allAccounts()...) }) == nil {
					r.checkTotal(len(balances.Val()), func(i int) string {
						text, _ := balances.Val()[i].(string)
						return text
					})
				}
			}
			return nil
		})
	}
	_ = running.Wait()
}

// transfer is a transaction that also draws the next serial number of the account that pays.
type transfer struct {
	from, to int
	amount   int64
	id       string
	keyed    bool  // keyed is set if id is the idempotency key.
	earlier  int64 // earlier is a serial number that was drawn before the transfer was first sent.
}

// commit sends a transfer, which must get one serial number of its own, above those of all earlier transfers.
func (r *round) commit(ctx context.Context, c caller, t transfer) error {
	req := client.TransactRequest{Then: []client.Step{
		{Kind: client.StepIncrement, Key: "serial-of-" + account(t.from), Delta: 1},
		{Kind: client.StepIncrement, Key: account(t.from), Delta: -t.amount},
		{Kind: client.StepIncrement, Key: account(t.to), Delta: t.amount},
	}}
	if t.keyed {
		req.IdempotencyKey = t.id
	}
	result, err := c.Commit(ctx, req)
	r.transferred(err)
	if err != nil {
		return err
	}
	serial, _ := strconv.ParseInt(string(result.Results[0].Value), 10, 64)
	owner, _ := r.bank.owners.LoadOrStore([2]int64{int64(t.from), serial}, t.id)
	first, _ := r.bank.serials.LoadOrStore(t.id, serial)
	if owner != t.id || first != serial || serial <= t.earlier {
		r.t.Errorf("the transfer %+v got the serial number %d, which %s has; its first response had %d",
			t, serial, owner, first)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bank.highest[t.from] = max(r.bank.highest[t.from], serial)
	return nil
}

func allAccounts() (names []string) {
	for i := range accounts {
		names = append(names, account(i))
	}
	return names
}

// withRedis sends a MULTI block once.
func withRedis(ctx context.Context, s *server, queue func(driver.Pipeliner)) error {
	_, err := s.redisOnce.TxPipelined(ctx, func(p driver.Pipeliner) error { queue(p); return nil })
	return err
}

func transferWithRedis(ctx context.Context, s *server, from, to string, amount int64) error {
	return withRedis(ctx, s, func(p driver.Pipeliner) {
		p.DecrBy(ctx, from, amount)
		p.IncrBy(ctx, to, amount)
	})
}

func (r *round) transferred(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.bank.transfers++
	}
}

// audit reads all accounts in one transaction.
func (r *round) audit(c caller) error {
	var req client.TransactRequest
	for _, name := range allAccounts() {
		req.Then = append(req.Then, client.Step{Kind: client.StepRead, Key: name})
	}
	found, err := c.Commit(context.Background(), req)
	if err == nil {
		r.checkTotal(len(found.Results), func(i int) string { return string(found.Results[i].Value) })
	}
	return err
}

func (r *round) checkTotal(count int, balance func(i int) string) {
	var total int64
	var all []string
	for i := range count {
		n, _ := strconv.ParseInt(balance(i), 10, 64) // an absent account has nothing
		total = total + n
		all = append(all, balance(i))
	}
	if total != 0 || count != accounts {
		r.t.Errorf("the accounts have the total %d: %q", total, all)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bank.audits++
}

// beforeDeath keeps a coordinator busy with transfers, so that it dies with locks. The returned function
// is called when it is dead, and reads all accounts through the next one.
func (r *round) beforeDeath(s *server) (dead func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for n := range burstSize {
		i := 2 * n % accounts
		running.Go(func() {
			for ctx.Err() == nil && transferWithRedis(ctx, s, account(i), account(i+1), 1) == nil {
			}
		})
	}
	time.Sleep(50 * time.Millisecond)
	survivor := (slices.Index(r.coordinators(), s) + 1) % len(r.conns)
	other := r.api(survivor)
	return func() {
		read := failure{what: "read of all accounts after a death", from: time.Now()}
		cancel()
		errs := make([]error, accounts)
		locked := make([]bool, accounts)
		for i := range accounts {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), 2*slowAfter)
				defer cancel()
				running.Go(func() {
					explained, _ := other.Explain(ctx, &pb.ExplainRequest{TenantId: "default", Key: account(i)})
					locked[i] = explained.GetLock() != nil
				})
				// Separate coordinators give up after a second, just before they would abort a transaction.
				for ; ctx.Err() == nil; harness.Pause(ctx, 10*time.Millisecond) {
					_, errs[i] = other.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: "default", Key: account(i)})
					if reason, _ := harness.InfoOf(errs[i]); errs[i] == nil || reason == "KEY_NOT_FOUND" {
						errs[i] = nil
						return
					}
				}
			})
		}
		running.Wait()
		read.to = time.Now()
		read.err = errors.Join(errs...)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.bank.deaths = append(r.bank.deaths, death{read, r.coordinators()[survivor]})
		if slices.Contains(locked, true) {
			r.bank.locksLeft++
		}
	}
}

// judgeBank checks the final total, and how soon the accounts could be read after each death.
func (r *round) judgeBank() {
	harness.Eventually(r.t, harness.StartTimeout, func() error { return r.audit(r.golang) })
	var slowest time.Duration
	judged := 0
	for _, read := range r.bank.deaths {
		// The read has no other coordinator to turn to.
		if r.excused(read.failure) || slices.ContainsFunc(r.near(read.failure), func(o *outage) bool {
			return o.server == read.survivor
		}) {
			continue
		}
		judged++
		slowest = max(slowest, read.to.Sub(read.from))
		if read.to.Sub(read.from) > slowAfter && *faultsQuick {
			r.t.Errorf("%s", r.describe(read.failure))
		}
	}
	r.t.Logf("%d transfers, %d audits; %d coordinators killed, %d with locks; %d times the accounts were read, "+
		"within %v",
		r.bank.transfers, r.bank.audits, len(r.bank.deaths), r.bank.locksLeft, judged, slowest.Round(time.Millisecond))
	var commits, batched float64
	for _, s := range r.coordinators() {
		commits += harness.Metric(r.t, s.Process, "coordinator_transaction_commits_total")
		batched += harness.Metric(r.t, s.Process, "coordinator_transaction_group_commits_total")
	}
	r.t.Logf("%.0f of the %.0f commits since the coordinators last started had more than one transaction",
		batched, commits)
	if r.bank.transfers == 0 {
		r.t.Error("no transfer has succeeded")
	}
}
