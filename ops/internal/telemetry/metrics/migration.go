package metrics

// Migration is a topology change in progress.
type Migration struct {
	ID, Type    string
	Moved, Keys int64 // Moved counts the keys moved so far, and Keys is the estimated total.
}

// Migrations adds metrics for the topology changes in progress. Each scrape runs the callback, which must be quick.
func (p *Page) Migrations(read func() []Migration) {
	p.Collect(func(w *Writer) {
		running := read()
		for _, m := range running {
			labels := label("migration", m.ID) + "," + label("type", m.Type)
			w.Gauge("coordinator_migration_keys_moved", "Keys moved by a topology change in progress.",
				float64(m.Moved), labels)
			w.Gauge("coordinator_migration_keys",
				"Estimated number of keys that a topology change in progress moves in total.", float64(m.Keys), labels)
		}
		w.Gauge("coordinator_migrations_running", "Topology changes in progress.", float64(len(running)))
	})
}
