package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ring"
)

// Backup is a backup of Tenant, merged with the backups that it is based on.
type Backup struct {
	coord.BackupStart
	Versions    map[string]coord.Version
	Undecided   map[string]bool
	Incremental bool
	Exported    int  // versions in this backup alone
	Complete    bool // Complete is set once the export has ended.

	next    coord.ExportRequest
	missing []string
	mark    coord.BackupMark
}

// TakeBackup backs up Tenant. The backup is incremental if previous is not nil
// and the cluster permits it.
func TakeBackup(ctx context.Context, e *engine.Coordinator, previous *Backup) (*Backup, error) {
	b, err := BeginBackup(ctx, e, previous)
	if err != nil {
		return nil, err
	}
	return b, b.Finish(ctx, e)
}

// BeginBackup takes the snapshot of a backup, and exports nothing yet. The backup is complete at once if Tenant is
// unchanged. It may build on one of the earlier backups, which are sorted newest first.
func BeginBackup(ctx context.Context, e *engine.Coordinator, previous *Backup, earlier ...*Backup) (*Backup, error) {
	begin := coord.BackupRequest{Snapshot: true}
	if previous != nil {
		begin.Previous = new(previous.mark) // A pointer into previous would keep the whole chain of backups in memory.
	}
	for _, b := range earlier {
		begin.Earlier = append(begin.Earlier, new(b.mark))
	}
	start, err := e.Backups.BeginBackup(ctx, begin)
	if err != nil {
		return nil, err
	}
	b := &Backup{
		BackupStart: start,
		Versions:    map[string]coord.Version{},
		Undecided:   map[string]bool{},
		Incremental: previous != nil && start.Full == "",
		next:        coord.ExportRequest{Tenant: Tenant, Snapshot: start.Snapshot, Verdicts: coord.Verdicts{}},
	}
	if start.BaseIndex > 0 {
		previous = earlier[start.BaseIndex-1]
	}
	if changes := start.Changes; changes != nil && previous.Complete {
		t, err := e.Tenants.Tenant(ctx, Tenant)
		covered := err == nil && slices.Contains(changes.Factors, t.ReplicationFactor)
		b.Complete = covered && !slices.Contains(changes.Keyspaces, t.Keyspace)
	}
	if b.Incremental {
		b.next.Since = new(previous.mark)
		b.Versions = maps.Clone(previous.Versions)
		b.Undecided = maps.Clone(previous.Undecided)
	}
	return b, nil
}

var errInterrupted = errors.New("the client interrupts the export")

// Export continues the export, and interrupts it after limit versions. Each call may use another coordinator.
func (b *Backup) Export(ctx context.Context, e *engine.Coordinator, limit int) error {
	err := e.Backups.Export(ctx, b.next, func(page coord.ExportPage) error {
		maps.Copy(b.next.Verdicts, page.Verdicts)
		b.missing = append(b.missing, page.Missing...)
		b.next.Keyspace = page.Keyspace
		for _, k := range page.Versions {
			b.Versions[k.Key] = k.Version
			b.Undecided[k.Key] = k.Undecided
			b.Exported++
			limit--
			if limit == 0 {
				token := ring.Partitioner{Tenant: Tenant, Rule: page.PartitionBy}.Token(k.Key)
				b.next.After = &coord.Position{Token: token, Keyspace: page.Keyspace, Key: k.Key}
				return errInterrupted
			}
		}
		b.next.After = page.After
		b.Complete = page.After == nil
		return nil
	})
	if errors.Is(err, errInterrupted) {
		return nil
	}
	return err
}

// Finish exports the rest, and closes the snapshot even if the export fails.
func (b *Backup) Finish(ctx context.Context, e *engine.Coordinator) (err error) {
	if !b.Complete {
		err = b.Export(ctx, e, math.MaxInt)
	}
	if b.Snapshot != nil {
		var ended error
		b.mark, ended = e.Backups.EndBackup(ctx, b.Snapshot, b.missing)
		err = errors.Join(err, ended)
	}
	return err
}

// Values returns the keys that exist in the backup and have not expired.
func (b *Backup) Values() Values {
	values := Values{}
	for key, v := range b.Versions {
		if v.Live(time.Now()) {
			values[key] = string(v.Value)
		}
	}
	return values
}

// Restore imports the backup into a tenant.
func (b *Backup) Restore(ctx context.Context, e *engine.Coordinator, tenant string) (coord.ImportResult, error) {
	var versions []coord.KeyVersion
	for key, v := range b.Versions {
		versions = append(versions, coord.KeyVersion{Key: key, Version: v, Undecided: b.Undecided[key]})
	}
	return e.Backups.Import(ctx, tenant, versions)
}

// backupCheck returns an error unless a power failure at a moment could have left the values of a workload's keys.
type backupCheck func(moment time.Duration, values Values) error

// Backups takes a chain of backups. Each must hold what the other workloads could have found after a power failure at
// the backup's moment. Some are restored into Tenant at once, which the workloads must not notice. In the end, two are
// restored into new tenants. No value may expire during the run.
func Backups() Workload {
	const timeout = 8 * time.Second
	return func(c *Cluster) func() {
		chain := []*Backup{nil}
		send := func(request func(context.Context, *engine.Coordinator) error) error {
			ctx, cancel := context.WithTimeout(c.ctx, timeout)
			defer cancel()
			return pick(c.Rand, c.Coordinators).Call(ctx, request)
		}
		take := func() error {
			var b *Backup
			err := send(func(ctx context.Context, e *engine.Coordinator) (err error) {
				earlier := slices.Clone(chain[1:max(len(chain)-1, 1)])
				slices.Reverse(earlier)
				b, err = BeginBackup(ctx, e, chain[len(chain)-1], earlier...)
				return err
			})
			if err != nil {
				return err
			}
			// Faults strike between the parts of the export. Finish continues after a part that has failed.
			for parts := c.Rand.IntN(3); parts > 0 && !b.Complete; parts-- {
				_ = send(func(ctx context.Context, e *engine.Coordinator) error {
					return b.Export(ctx, e, 1+c.Rand.IntN(6))
				})
				time.Sleep(upTo(c.Rand, time.Second))
			}
			if err := send(b.Finish); err != nil || b.Snapshot == nil {
				return err
			}
			chain = append(chain, b)
			c.Logf("backup %d, of %.6f, has %d versions; incremental: %t %s",
				len(chain)-1, c.momentOf(b).Seconds(), b.Exported, b.Incremental, b.Full)
			if c.Rand.IntN(4) == 0 {
				c.Logf("restore it: %v", send(func(ctx context.Context, e *engine.Coordinator) error {
					_, err := b.Restore(ctx, e, Tenant)
					return err
				}))
			}
			return nil
		}
		c.Client(4*time.Second, func() {
			if err := take(); err != nil {
				c.Logf("backup: %v", err)
			}
		})
		c.writeLargeValues()
		return func() {
			c.Eventually("the final backup succeeds", take)
			for i, b := range chain[1:] {
				if err := c.checkBackup(b); err != nil {
					c.Fatalf("backup %d, of %.6f: %v", i+1, c.momentOf(b).Seconds(), err)
				}
			}
			c.CheckRestore(pick(c.Rand, chain[1:]), "earlier")
			last := chain[len(chain)-1]
			c.CheckRestore(last, "last")
			c.checkValues(Tenant, last)
		}
	}
}

// padding precedes a large value, so that the value is stored apart from its record, and exported by itself.
var padding = strings.Repeat(" ", 2*coord.ShortValueBytes)

// writeLargeValues starts a client whose keys only backups read.
func (c *Cluster) writeLargeValues() {
	c.Client(3*time.Second, func() {
		key := fmt.Sprint("large/", c.Rand.IntN(2))
		id := c.uniqueID()
		o := c.writeRegister(key, padding+id)
		o.written = id
		c.clients.history.add(key, o)
	})
}

// momentOf returns when the coordinator began to release the nodes that had taken the snapshots of a backup.
func (c *Cluster) momentOf(b *Backup) time.Duration {
	at, _ := c.network.releases.Load(b.Snapshot.Snapshot)
	return at.(time.Duration)
}

func (c *Cluster) checkBackup(b *Backup) error {
	values := b.Values()
	for key, value := range values {
		values[key] = strings.TrimPrefix(value, padding)
	}
	err := c.clients.history.checkBackup(c.momentOf(b), values)
	for _, check := range c.clients.backupChecks {
		err = errors.Join(err, check(c.momentOf(b), values))
	}
	return err
}

// CheckRestore restores a backup into a new tenant, which must then have exactly the backup's values.
func (c *Cluster) CheckRestore(b *Backup, tenant string) {
	_, err := c.Engine().Tenants.CreateTenant(c.ctx, coord.TenantSpec{ID: tenant, ReplicationFactor: 1})
	c.Must(err)
	_, err = b.Restore(c.ctx, c.Engine(), tenant)
	c.Must(err)
	c.checkValues(tenant, b)
}

func (c *Cluster) checkValues(tenant string, b *Backup) {
	keys, err := list(c.ctx, c.Engine(), tenant, "")
	c.Must(err)
	want := b.Values()
	keys = slices.AppendSeq(keys, maps.Keys(want))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		got, err := c.Engine().Locks.Read(c.ctx, coord.Free{}, coord.ReadRequest{Tenant: tenant, Key: key})
		if !errors.Is(err, coord.ErrKeyNotFound) {
			c.Must(err)
		}
		if string(got.Value) != want[key] {
			c.Errorf("key %s of tenant %s is %.40q, but %.40q in the backup", key, tenant, got.Value, want[key])
		}
	}
}
