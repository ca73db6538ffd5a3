package metrics

import "github.com/pairdb/coordinator/coord"

// Migrations adds metrics for the topology change in progress. Each scrape runs the callback, which must be quick.
func (p *Page) Migrations(read func() (m coord.MigrationState, running bool)) {
	p.Collect(func(w *Writer) {
		m, running := read()
		if running {
			labels := label("migration", m.ID) + "," + label("type", m.Kind.Type())
			w.Gauge("coordinator_migration_keys_moved", "Keys moved by a topology change in progress.",
				float64(m.Keys), labels)
			w.Gauge("coordinator_migration_keys",
				"Estimated number of keys that a topology change in progress moves in total.", float64(m.Total), labels)
		}
		w.Gauge("coordinator_migrations_running", "Topology changes in progress.", oneIf(running))
	})
}
