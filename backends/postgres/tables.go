package postgres

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// tablesInterval is how often a pool checks that it still leads to its tables.
	tablesInterval = time.Second
	// prepareTimeout bounds the creation of tables, including the wait for other coordinators that create them.
	prepareTimeout = time.Minute

	selectStore = "SELECT store FROM pairdb_schema"
)

// openDatabase makes a pool, and tries once to prepare the tables. A wrong configuration is a permanent error.
// A temporary error wraps coord.ErrMetadataUnavailable, or is ignored under Options.OpenWait.
func openDatabase(ctx context.Context, o *Options) (*database, error) {
	const doing = "open metadata in Postgres"
	d, err := openPool(o)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", doing, err)
	}
	switch err := d.prepareTables(ctx, cmp.Or(o.OpenWait, prepareTimeout)); {
	case isRefusal(err) && o.Refused != nil:
		o.Refused(fmt.Errorf("%s: %w", doing, err))
	case isRefusal(err):
		d.close()
		return nil, fmt.Errorf("%s: %w", doing, err)
	case err != nil && (o.OpenWait == 0 || ctx.Err() != nil):
		d.close()
		return nil, sqlstore.Unavailable(ctx, doing, err)
	}
	d.background.Go(d.watchTables)
	d.background.Go(d.closeUnused)
	return d, nil
}

// watchTables prepares the tables again after an outage, and in a database that has replaced the former one.
// Whether the cluster may use such a database is for the catalog to decide.
func (d *database) watchTables() {
	for backoff.Sleep(d.life, tablesInterval) {
		ctx, cancel := context.WithTimeout(d.life, d.settings.connect)
		var store string
		err := d.withPermit(ctx, func(ctx context.Context) error {
			return d.pool.QueryRow(ctx, selectStore).Scan(&store)
		})
		cancel()
		if (err != nil || store != d.target.Load().store) && d.prepareTables(d.life, prepareTimeout) == nil {
			d.pool.Reset() // The other connections may lead to a server that has gone silent.
		}
	}
}

// prepareTables creates or migrates the tables, and lets the pool connect.
func (d *database) prepareTables(ctx context.Context, timeout time.Duration) (err error) {
	defer func() { d.notOpened(err) }()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, pooled, err := d.settings.dial(ctx, d.pool.Config().ConnConfig)
	if err != nil {
		return err
	}
	defer hangUp(conn)
	if err := d.settings.openSchema(ctx, conn); err != nil {
		return err
	}
	to := target{pooled: pooled}
	if err := conn.QueryRow(ctx, selectStore).Scan(&to.store); err != nil {
		return err
	}
	d.target.Store(&to)
	return nil
}
