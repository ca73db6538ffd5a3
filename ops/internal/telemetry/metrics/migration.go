package metrics

// Migration is a topology change in progress.
type Migration struct {
	ID, Type    string
	Moved, Keys int64 // Moved counts the keys moved so far, and Keys is the estimated total.
}

// Migrations adds metrics for the topology changes in progress. Each scrape runs the callback, which must be quick.
func (p *Page) Migrations(read func() []Migration) {
	each := func(name, help string, of func(Migration) float64) {
		p.add(family{name, "gauge", help, func(w *writer) {
			for _, m := range read() {
				w.sample(name, label("migration", m.ID)+","+label("type", m.Type), of(m))
			}
		}})
	}
	each("coordinator_migration_keys_moved", "Keys moved by a topology change in progress.", func(m Migration) float64 {
		return float64(m.Moved)
	})
	each("coordinator_migration_keys", "Estimated number of keys that a topology change in progress moves in total.",
		func(m Migration) float64 { return float64(m.Keys) })
	p.Gauge("coordinator_migrations_running", "Topology changes in progress.", func() float64 {
		return float64(len(read()))
	})
}
