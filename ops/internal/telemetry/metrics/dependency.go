package metrics

// Dependency is the result of the last probe of a dependency.
type Dependency struct {
	Name    string
	Up      bool
	Seconds float64 // Seconds is how long the probe took to respond or time out.
}

// Health adds metrics for readiness and dependencies, whose names begin with the first argument. Both callbacks
// are called for each scrape, from any goroutine. The callback dependencies may take a second.
func (p *Page) Health(what string, ready func() bool, dependencies func() []Dependency) {
	p.Gauge(what+"_ready", "1 if this process is ready for requests, else 0.", func() float64 { return oneIf(ready()) })
	each := func(name, help string, of func(Dependency) float64) {
		p.add(family{name, "gauge", help, func(w *writer) {
			for _, d := range w.dependenciesOnce(what, dependencies) {
				w.sample(name, label("dependency", d.Name), of(d))
			}
		}})
	}
	each(what+"_dependency_up", "1 if a dependency works, else 0.", func(d Dependency) float64 { return oneIf(d.Up) })
	each(what+"_dependency_latency_seconds", "Time that a dependency took for its last response.",
		func(d Dependency) float64 { return d.Seconds })
}

// dependenciesOnce probes the dependencies of a coordinator or a storage node once per scrape. One process can be both.
func (w *writer) dependenciesOnce(what string, ask func() []Dependency) []Dependency {
	if w.dependencies[what] == nil {
		w.dependencies[what] = ask()
	}
	return w.dependencies[what]
}
