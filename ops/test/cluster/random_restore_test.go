package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/entry"
)

const (
	savedBank     = "bank"
	savedAccounts = 4
	savedBalance  = 1000
	bankCopies    = 4
)

// bankRestores restores one backup under several names, while clients deposit into the tenant whose turn it is.
type bankRestores struct {
	c       *cluster.Cluster
	backup  bytes.Buffer
	current atomic.Int64 // current is the number of the copy that is being restored.

	mu                sync.Mutex
	deposited, unsure [bankCopies][savedAccounts]int
}

// restoresBesideClients runs the real command. Each account must end with the restored balance and all acknowledged
// deposits.
func restoresBesideClients(c *cluster.Cluster) func() {
	b := &bankRestores{c: c}
	b.save()
	c.Client(6*time.Second, func() {
		n := int(b.current.Load())
		err := b.restore(n)
		c.Logf("restore copy %d: %v", n, err)
		// A repeated restore closes a tenant that serves.
		if err == nil && n < bankCopies-1 && c.Rand.IntN(3) > 0 {
			b.current.Add(1)
		}
	})
	c.Client(300*time.Millisecond, b.deposit)
	return b.check
}

func copyOfBank(n int) string { return fmt.Sprint(savedBank, n) }

// command runs a command at a random coordinator.
func (b *bankRestores) command(run func(context.Context, *remote.Conn) error) error {
	ctx, cancel := context.WithTimeout(b.c.Context(), 30*time.Second)
	defer cancel()
	co := b.c.Coordinators[b.c.Rand.IntN(len(b.c.Coordinators))]
	return co.Call(ctx, func(ctx context.Context, e *engine.Coordinator) error {
		server := frontend.New(e, entry.Options{}).Serve()
		endpoint := remote.Endpoint{Addr: "passthrough:///c", Timeout: 10 * time.Second}
		endpoint.DialOptions = server.DialOptions()
		conn, err := endpoint.Dial()
		if err == nil {
			err = errors.Join(run(ctx, conn), conn.Close())
		}
		return errors.Join(err, server.Stop(context.Background()))
	})
}

func (b *bankRestores) save() {
	c := b.c
	_, err := c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: savedBank, ReplicationFactor: 3})
	c.Must(err)
	for account := range savedAccounts {
		_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: savedBank, Key: strconv.Itoa(account), Value: []byte(strconv.Itoa(savedBalance)),
		})
		c.Must(err)
	}
	c.Must(b.command(func(ctx context.Context, conn *remote.Conn) error {
		_, err := take.ToStream(ctx, conn, &b.backup, take.Options{Tenant: savedBank}, progress.Silent{})
		return err
	}))
}

func (b *bankRestores) restore(n int) error {
	opts := restore.Options{
		Tenant: savedBank, Into: copyOfBank(n), Stdin: bytes.NewReader(b.backup.Bytes()),
	}
	return b.command(func(ctx context.Context, conn *remote.Conn) error {
		_, err := restore.Run(ctx, conn, []string{"-"}, opts, progress.Silent{})
		return err
	})
}

// deposit adds 1 to an account, as an application does that takes a missing account for an empty one.
func (b *bankRestores) deposit() {
	c := b.c
	n := b.current.Load()
	account := c.Rand.IntN(savedAccounts)
	req := coord.UpdateRequest{
		Tenant: copyOfBank(int(n)), Key: strconv.Itoa(account), NeedsValue: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			balance, _ := strconv.Atoi(string(found.Value))
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte(strconv.Itoa(balance + 1))}, nil
		},
	}
	ctx, cancel := context.WithTimeout(guard.With(c.Context(), guard.Open{}), time.Second)
	defer cancel()
	co := c.Coordinators[c.Rand.IntN(len(c.Coordinators))]
	err := co.Call(ctx, func(ctx context.Context, e *engine.Coordinator) error {
		_, err := e.Writes.Update(ctx, coord.Free{}, req)
		return err
	})

	b.mu.Lock()
	defer b.mu.Unlock()
	if failure, known := errors.AsType[*coord.WriteError](err); err == nil {
		b.deposited[n][account]++
	} else if !known || failure.Outcome != coord.NotApplied {
		b.unsure[n][account]++
	}
}

func (b *bankRestores) check() {
	c := b.c
	last := int(b.current.Load())
	c.Eventually("the last restore ends", func() error { return b.restore(last) })
	c.Logf("deposits beside restores: %v", b.deposited)

	for n := range last + 1 {
		for account := range savedAccounts {
			found, err := c.Engine().Locks.Read(guard.With(c.Context(), guard.Open{}), coord.Free{},
				coord.ReadRequest{Tenant: copyOfBank(n), Key: strconv.Itoa(account)})
			balance, _ := strconv.Atoi(string(found.Value))
			least := savedBalance + b.deposited[n][account]
			if most := least + b.unsure[n][account]; err != nil || balance < least || balance > most {
				c.Errorf("account %d of copy %d has %d, want %d to %d: %v", account, n, balance, least, most, err)
			}
		}
	}
}
