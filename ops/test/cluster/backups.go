package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// Backup is a backup of Tenant, merged with the backups that it is based on.
type Backup struct {
	Versions    map[string]coord.Version
	Incremental bool
	Exported    int // versions in this backup alone
	mark        coord.BackupMark
}

// TakeBackup backs up Tenant. The backup is incremental if previous is not nil
// and the cluster permits it.
func TakeBackup(ctx context.Context, e *engine.Coordinator, previous *Backup) (*Backup, error) {
	begin := coord.BackupRequest{Snapshot: true}
	if previous != nil {
		begin.Previous = &previous.mark
	}
	start, err := e.Backups.BeginBackup(ctx, begin)
	if err != nil {
		return nil, err
	}
	b := &Backup{Versions: map[string]coord.Version{}, Incremental: previous != nil && start.Full == ""}
	req := coord.ExportRequest{Tenant: Tenant, Snapshot: start.Snapshot}
	if b.Incremental {
		req.Since, b.Versions = begin.Previous, maps.Clone(previous.Versions)
	}
	var missing []string
	err = e.Backups.Export(ctx, req, func(page coord.ExportPage) error {
		for _, k := range page.Versions {
			b.Versions[k.Key] = k.Version
			b.Exported++
		}
		missing = page.Missing
		return nil
	})
	if start.Snapshot != nil {
		var ended error
		b.mark, ended = e.Backups.EndBackup(ctx, start.Snapshot, missing)
		err = errors.Join(err, ended)
	}
	if err != nil {
		return nil, err
	}
	return b, nil
}

// Restore imports the backup into a tenant.
func (b *Backup) Restore(ctx context.Context, e *engine.Coordinator, tenant string) (coord.ImportResult, error) {
	var versions []coord.KeyVersion
	for key, v := range b.Versions {
		versions = append(versions, coord.KeyVersion{Key: key, Version: v})
	}
	return e.Backups.Import(ctx, tenant, versions)
}

// Backups takes a chain of backups. Each counts as a read of the keys of
// Registers, so it must be linearizable. The last one is restored into a new
// tenant, which must then equal Tenant. No value may expire during the run.
func Backups() Workload {
	return func(c *Cluster) func() {
		var last *Backup
		take := func() attempt {
			a := c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
				b, err := TakeBackup(ctx, e, last)
				if err == nil {
					last = b
				}
				return err
			})
			if a.outcome == succeeded {
				a.path += " (backup)"
				for key, v := range last.Versions {
					if strings.HasPrefix(key, registerPrefix) {
						c.clients.history.add(key, operation{attempt: a, kind: opRead, found: string(v.Value)})
					}
				}
			}
			return a
		}
		c.Client(4*time.Second, func() { take() })
		return func() {
			c.Until("the final backup succeeds", func() bool { return take().outcome == succeeded })
			c.checkRestore(last)
		}
	}
}

func (c *Cluster) checkRestore(b *Backup) {
	const tenant = "restored"
	e := c.Engine()
	_, err := e.Tenants.CreateTenant(c.ctx, tenant, 1)
	c.Must(err)
	_, err = b.Restore(c.ctx, e, tenant)
	c.Must(err)
	keys, err := list(c.ctx, e, "")
	c.Must(err)
	keys = slices.AppendSeq(keys, maps.Keys(b.Versions))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		got, err := e.Transactions.Read(c.ctx, coord.ReadRequest{Tenant: tenant, Key: key})
		if !errors.Is(err, coord.ErrKeyNotFound) {
			c.Must(err)
		}
		if want := c.Get(key); string(got.Value) != want {
			c.Errorf("key %s was restored as %q, want %q", key, got.Value, want)
		}
	}
}
