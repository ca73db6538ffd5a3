//go:build ci || soak

package commands

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// Machines die while they commit transactions in one round, and while backups are taken. Each backup has only whole
// transfers, and in the end no key is held up.
func TestKillsLeaveTransactionsWhole(t *testing.T) {
	t.Parallel()
	killDuringTransfers(t, 4)
}

// bank is a cluster as it is deployed, whose clients move amounts between accounts.
type bank struct {
	*harness.Cluster
	client  *client.Client
	load    *harness.Load
	backups []string

	// These counts are from the processes that have ended.
	oneRound, recoveries float64
}

const bankAccounts = 100

func killDuringTransfers(t *testing.T, backups int) {
	b := &bank{Cluster: harness.StartCluster(t, harness.Shape{}), load: harness.NewLoad(t)}
	b.client = b.All().Client(client.Options{})
	faulty, endFaults := context.WithCancel(t.Context())
	defer endFaults()
	transfer := harness.Step(func(int, int) error {
		return b.transfer(faulty, rand.N(bankAccounts), rand.N(bankAccounts))
	})
	always := func(error) bool { return true }
	b.load.Run(8, time.Millisecond, transfer.Excusing(always))
	b.load.Run(4, time.Millisecond, b.load.Transfers(b.client, bankAccounts).Excusing(always))

	// A kill may spoil the backup beside it, and need not hit a round.
	for kills := 0; len(b.backups) < backups || b.recoveries == 0; kills++ {
		if kills == 10+backups {
			t.Fatalf("%d kills have led to %d backups and %v recoveries", kills, len(b.backups), b.recoveries)
		}
		victim := b.Nodes[kills%len(b.Nodes)]
		b.load.Await(10, time.Minute)
		b.backUpDuring(func() { b.kill(victim) })
		b.backUpDuring(func() { victim.Start() })
	}

	// At last, all machines die at once, so that every promise on their disks has lost its coordinator.
	b.load.Await(10, time.Minute)
	b.load.Stop()
	b.load.Run(16, 0, transfer.Excusing(always))
	b.load.Await(10, time.Minute)
	b.kill(b.Nodes...)
	endFaults()
	b.load.Stop()
	harness.StartAll(b.Nodes...)
	b.AwaitNodes(len(b.Nodes), harness.StartTimeout)
	b.useAllAccounts(5 * time.Second)

	b.count(b.Nodes...)
	t.Logf("%d backups; %v commits in one round, %v recoveries; %d transfers have succeeded, and %d failed",
		len(b.backups), b.oneRound, b.recoveries, b.load.Done.Load(), b.load.Excused.Load())
	if b.oneRound == 0 {
		t.Error("no transfer has committed in one round")
	}
	b.checkBackups()
}

// transfer has no idempotency key of its own.
func (b *bank) transfer(ctx context.Context, from, to int) error {
	amount := 1 + rand.Int64N(1000)
	note := []byte("has paid")
	if from%5 == 0 {
		note = document(byte(amount))
	}
	_, err := b.client.Commit(ctx, client.TransactRequest{Then: []client.Step{
		{Kind: client.StepIncrement, Key: fmt.Sprint(harness.Account, from), Delta: -amount},
		{Kind: client.StepIncrement, Key: fmt.Sprint(harness.Account, to), Delta: amount},
		{Kind: client.StepWrite, Key: noteOf(fmt.Sprint(harness.Account, from)), Value: note},
	}})
	return err
}

// document returns a note that nearly fills its share of a transfer's round.
func document(filler byte) []byte { return bytes.Repeat([]byte{filler}, 60_000) }

// noteOf returns a key that transfers write with an account, and whose value does not matter.
func noteOf(account string) string { return "note/" + account }

func (b *bank) count(members ...*harness.Member) {
	for _, m := range members {
		b.oneRound += harness.Metric(b.T, m.Process, `coordinator_transaction_paths_total{path="one_round"}`)
		b.recoveries += harness.Metric(b.T, m.Process, `coordinator_transaction_recoveries_total{result="succeeded"}`)
	}
}

func (b *bank) kill(members ...*harness.Member) {
	b.count(members...)
	for _, m := range members {
		m.Kill()
	}
}

// backUpDuring takes a backup while something else happens, and keeps it if it succeeds.
func (b *bank) backUpDuring(event func()) {
	file := filepath.Join(b.T.TempDir(), "bank.backup")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if _, stderr, code := b.All().Command("backup", "-out", file); code != 0 {
			b.T.Logf("a backup has failed: %s", stderr)
			return
		}
		b.backups = append(b.backups, file)
	}()
	defer func() { <-ended }()

	time.Sleep(rand.N(200 * time.Millisecond)) // The event may meet any phase of the backup.
	event()
}

// useAllAccounts sends each kind of request for each account. No request may fail.
func (b *bank) useAllAccounts(within time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(b.T.Context(), within)
	defer cancel()
	b.client = b.All().Client(client.Options{}) // The other client may still pause before it connects again.

	var names []string
	for i := range bankAccounts {
		names = append(names, fmt.Sprint(harness.Account, i))
	}
	b.load.Each(names, func(name string) error {
		seen, err := b.client.Get(ctx, name)
		if err != nil && !errors.Is(err, client.ErrKeyNotFound) {
			return err
		}
		// A transfer in doubt may take effect after the read. So writing the balance back could change the total.
		if err := b.client.Put(ctx, noteOf(name), []byte("checked")); err != nil {
			return err
		}
		balance, err := b.client.Increment(ctx, client.IncrementRequest{Key: name})
		if err == nil && seen != nil && fmt.Sprint(balance) != string(seen) {
			b.T.Logf("a transfer in doubt has changed %s after it was read", name)
		}
		return err
	})
	b.load.Each(names, func(name string) error { return b.transfer(ctx, slices.Index(names, name), 0) })
	b.T.Logf("all accounts were used within %v", time.Since(began))

	if total := b.Total(); total != 0 {
		b.T.Errorf("the accounts have the total %d", total)
	}
}

// checkBackups restores each backup into a tenant of another cluster.
func (b *bank) checkBackups() {
	target := harness.StartDev(b.T)
	for i, file := range b.backups {
		tenant := fmt.Sprint("copy-", i)
		target.Run("restore", "-tenant", "default", "-into", tenant, file)

		var total, accounts int64
		restored := target.Client(client.Options{Tenant: tenant})
		all := client.ListRequest{Prefix: harness.Account, Values: true}
		for entry, err := range restored.List(b.T.Context(), all) {
			must.Succeed(b.T, err)
			total += must.Value(strconv.ParseInt(string(entry.Value), 10, 64))(b.T)
			accounts++
		}
		if total != 0 || accounts == 0 {
			b.T.Errorf("backup %d has %d accounts with the total %d", i, accounts, total)
		}
	}
}
