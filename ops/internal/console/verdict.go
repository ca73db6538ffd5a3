package console

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ring"
)

const (
	// clockApart is the difference between a storage node's clock and this coordinator's from which the console warns.
	clockApart = 2 * time.Second
	// clockRejected is how far a storage node's clock may lag the coordinator's before the node rejects new versions.
	clockRejected = coord.DefaultMaxClockOffset
	// diskFilling is the used share of a disk above which the console warns. The alert
	// StorageDiskFilling uses the same limit.
	diskFilling = 0.85
	// usualFactor is the replication factor that is assumed while no tenant is known.
	usualFactor = 3
)

// severity is the colour of a message about the cluster's health: green, amber or red. Red means that requests fail.
type severity int

const (
	good severity = iota
	warning
	bad
)

// finding is one thing that an operator should know, in plain sentences.
type finding struct {
	Severity severity `json:"severity"`
	What     string   `json:"what"`  // What says what is wrong.
	Means    string   `json:"means"` // Means states the consequence for reads and writes.
	Do       string   `json:"do"`    // Do is the remedy, if any. Commands are between backquotes.
}

// facts are the inputs from which the function verdict derives the messages about the cluster's health.
type facts struct {
	Ready        bool
	Reason       string // Reason says why the process is not ready.
	Dependencies []health.Dependency
	Stores       map[string]string // Stores names the product behind each dependency, such as Redis.
	Insecure     bool
	Running      bool // Running is set once the engine has started. Only then is Status valid.
	Status       coord.Status
	Migration    *coord.MigrationState // Migration is the topology change in progress, or nil.
	Factors      []int                 // Factors lists the tenants' replication factors, and is empty if unknown.
	Failed       uint64                // Failed counts the requests that failed in the last ten seconds.
	HidesErrors  bool                  // HidesErrors is set if the page may not show the errors of requests.
}

// verdict returns the messages about the cluster's health, the most severe first. A healthy cluster gets "All is well."
func verdict(f facts) []finding {
	var all []finding
	add := func(s severity, what, means, do string) { all = append(all, finding{s, what, means, do}) }
	check := func(d health.Dependency) string {
		// The page would show text between backquotes as a command.
		return fmt.Sprintf("Check %s: %s", cmp.Or(f.Stores[d.Name], "it"), strings.ReplaceAll(d.Error, "`", "'"))
	}
	down := f.down()
	switch {
	case strings.HasPrefix(f.Reason, "draining"):
		add(warning, "This coordinator is shutting down.", "It finishes its requests and rejects new ones. Other coordinators are not affected.", "")
	case strings.HasPrefix(f.Reason, "isolated"):
		add(bad, "This coordinator is cut off from most storage nodes.", "Its requests fail, and it is not ready. Other coordinators reach the nodes.",
			"Check the network between this machine and the storage nodes.")
	case !f.Ready && len(down) > 0:
		d := down[0]
		add(bad, fmt.Sprintf("This coordinator cannot start, because %s does not respond.", f.store(d)),
			"It rejects all requests until then.", check(d))
	case !f.Ready:
		add(warning, "This coordinator is starting.", "It rejects all requests until then.", "Wait: "+strings.TrimPrefix(f.Reason, "starting: "))
	default:
		for _, d := range down {
			if d.Name == "idempotency" {
				add(bad, fmt.Sprintf("%s does not respond.", f.store(d)), "Writes with an idempotency key are rejected. All other requests work.", check(d))
			} else {
				add(warning, fmt.Sprintf("%s does not respond.", f.store(d)),
					"Keys of known tenants can be read and written. Tenants and nodes cannot be changed, and tenants that this coordinator has not seen yet are rejected.", check(d))
			}
		}
	}
	if f.Running {
		f.judgeNodes(add)
		f.judgeClocks(add)
		if f.Status.Catalog.Diverged != nil {
			add(bad, "The metadata store contradicts the storage nodes.", "Tenants and nodes cannot be changed, and tenants that this coordinator has not seen yet are rejected.",
				"`coordinator status` gives the reason and the way out.")
		}
	}
	if f.Insecure {
		add(warning, "This coordinator is open to everybody.", "Anyone who can reach its ports can read and change all data.",
			"Configure tokens and certificates (auth and server.tls), and remove insecure = true.")
	}
	if f.Failed > 0 && !slices.ContainsFunc(all, func(x finding) bool { return x.Severity == bad }) {
		where := "The reasons are listed under “Slow and failed requests”."
		if f.HidesErrors {
			where = "The log has the reasons. This page shows them with authentication, or with -dev."
		}
		add(warning, fmt.Sprintf("%s failed in the last %.0f seconds.", count(int64(f.Failed), "request", "requests"), window.Seconds()),
			"Other requests work.", where)
	}
	if len(all) == 0 {
		add(good, "All is well.", fmt.Sprintf("%s up. All keys can be read and written.", count(len(f.Status.Nodes), "storage node is", "storage nodes are")), "")
	}
	slices.SortStableFunc(all, func(a, b finding) int { return int(b.Severity - a.Severity) })
	return all
}

func (f *facts) down() (down []health.Dependency) {
	for _, d := range f.Dependencies {
		if d.State != "up" {
			down = append(down, d)
		}
	}
	return down
}

// store names a dependency, such as "Redis (idempotency store)".
func (f *facts) store(d health.Dependency) string {
	if product := f.Stores[d.Name]; product != "" {
		return fmt.Sprintf("%s (%s store)", product, d.Name)
	}
	return "the " + d.Name + " store"
}

// judgeNodes reports nodes that are down or cannot count in a quorum, full disks, and a running topology change.
func (f *facts) judgeNodes(add func(s severity, what, means, do string)) {
	nodes := f.Status.Nodes
	if len(nodes) == 0 {
		add(warning, "There are no storage nodes yet.", "Nothing can be stored.",
			"Start one: `coordinator storage -id storage-1 -listen HOST:PORT -data DIRECTORY -join ADDRESS`, where ADDRESS is that of this coordinator.")
		return
	}
	var dead, older, full []string
	missing := map[string]bool{}
	waiting := int64(0)
	for i := range nodes {
		n := &nodes[i]
		copied := (*coord.OlderDiskError)(nil)
		switch {
		case errors.As(n.Unavailable, &copied):
			older = append(older, n.ID)
		case n.Unavailable != nil:
			dead = append(dead, n.ID)
			waiting += n.Backlog.Hints
		}
		missing[n.ID] = n.Unavailable != nil
		if n.DamagedShare > 0 && !n.Rebuilding {
			add(warning, fmt.Sprintf("%s has corrupt tables.", n.ID), fmt.Sprintf("It has no vote for some keys in %.3g %% of the ring.", 100*n.DamagedShare),
				fmt.Sprintf("It is healed by itself if the other replicas have these keys. If they are lost for good: `coordinator node add -accept-data-loss %s %s`", n.ID, n.Address()))
		}
		if n.DiskUsedFraction > diskFilling {
			full = append(full, fmt.Sprintf("%s (%.0f %%)", n.ID, 100*n.DiskUsedFraction))
		}
	}
	m := f.Migration
	if m != nil && m.Kind == coord.MigrationReplace && !m.Partial {
		missing[m.Node] = true // A node does not count in a quorum until rebuilt.
	}
	how, means := f.reach(missing)
	if len(dead) > 0 {
		if waiting > 0 {
			means += fmt.Sprintf(" %s for %s.", count(waiting, "write waits", "writes wait"), choose(len(dead), "it", "them"))
		}
		add(how, fmt.Sprintf("%d of %s %s down: %s.", len(dead), count(len(nodes), "storage node", "storage nodes"), choose(len(dead), "is", "are"), strings.Join(dead, ", "))+f.lostZones(),
			means, fmt.Sprintf("Start %s again: a node catches up by itself. If it is gone for good: `coordinator node remove -force %s`", choose(len(dead), "it", "them"), dead[0]))
	}
	if len(older) > 0 {
		add(how, fmt.Sprintf("The disk of %s is an older copy, so it has no vote.", strings.Join(older, ", ")), means,
			fmt.Sprintf("It is rebuilt by itself if enough other nodes are up. If the whole cluster was restored from copies: `coordinator node accept-older %s`", strings.Join(older, " ")))
	}
	if len(full) > 0 {
		add(warning, fmt.Sprintf("The disk of %s is filling up.", strings.Join(full, ", ")), "A node rejects writes when less than 1 GiB is free.", "Add a storage node, or enlarge the disk.")
	}
	if m != nil {
		do := ""
		if m.Waiting != "" {
			do = "It waits: " + m.Waiting
		}
		if len(dead)+len(older) == 0 {
			means += " Every request needs the old and the new replicas until this is done."
		}
		add(how, fmt.Sprintf("Data is moving: %s.", describe(&m.Migration)), means, do)
	}
}

// lostZones names the zones in which every node is down.
func (f *facts) lostZones() string {
	up := map[string]bool{}
	for i := range f.Status.Nodes {
		n := &f.Status.Nodes[i]
		up[n.PlacedZone] = up[n.PlacedZone] || n.Unavailable == nil
	}
	delete(up, "") // Nodes without a zone do not form a zone.
	maps.DeleteFunc(up, func(_ string, up bool) bool { return up })
	if len(up) == 0 {
		return ""
	}
	return fmt.Sprintf(" Nothing is left in %s %s.", choose(len(up), "zone", "zones"), strings.Join(slices.Sorted(maps.Keys(up)), ", "))
}

// describe returns what a topology change does.
func describe(m *coord.Migration) string {
	switch m.Kind {
	case coord.MigrationAdd:
		return m.Node + " joins"
	case coord.MigrationRemove:
		return m.Node + " leaves"
	case coord.MigrationReplace:
		if m.Partial {
			return "the damaged ranges of " + m.Node + " are rebuilt"
		}
		return "the disk of " + m.Node + " is rebuilt"
	case coord.MigrationZones:
		return "replicas are spread over the zones"
	}
	return fmt.Sprintf("tenant %s gets %d replicas instead of %d", m.Tenant, m.To, m.From)
}

// reach says which share of the keys still has a quorum without the given nodes, and how severe that is.
func (f *facts) reach(missing map[string]bool) (severity, string) {
	if !slices.Contains(slices.Collect(maps.Values(missing)), true) {
		return warning, "All keys can be read and written."
	}
	factors := f.Factors
	if len(factors) == 0 {
		factors = []int{usualFactor}
	}
	worst, lost := 0, 0.0
	for _, factor := range factors {
		if share := unreachable(f.Status, f.Migration, factor, missing); share > lost {
			worst, lost = factor, share
		}
	}
	of := "keys"
	if len(factors) > 1 {
		of = "keys of tenants with " + count(worst, "replica", "replicas")
	}
	switch {
	case lost == 0:
		return warning, "All keys can be read and written, except at level all."
	case lost > 0.995:
		return bad, fmt.Sprintf("No %s can be read or written at quorum.", strings.Replace(of, "keys", "key", 1))
	}
	return bad, fmt.Sprintf("About %.0f %% of the %s cannot be read or written at quorum.", math.Max(100*lost, 1), of)
}

// unreachable returns the share of the keys with a replication factor that have no
// quorum without the missing nodes. During a topology change, a key needs a quorum of the old replicas
// and a quorum of the new replicas.
func unreachable(s coord.Status, m *coord.MigrationState, factor int, missing map[string]bool) (lost float64) {
	t := coord.Topology{Epoch: s.Epoch}
	for i := range s.Nodes {
		t.Nodes = append(t.Nodes, s.Nodes[i].StorageNode)
	}
	if m != nil {
		t.Migrations = []coord.Migration{m.Migration}
	}
	before, err := t.Ring()
	if err != nil || before.Len() == 0 {
		return 1
	}
	after, err := t.NextRing()
	if err != nil || after == nil || after.Len() == 0 {
		after = before
	}
	without := func(r *ring.Ring, replicas []uint32) bool {
		up := 0
		for _, i := range replicas {
			if !missing[r.Nodes()[i].ID] {
				up++
			}
		}
		return up <= len(replicas)/2
	}
	for _, r := range ring.Ranges(before, factor, after, factor) {
		if without(before, r.Old) || without(after, r.New) {
			lost += r.Share()
		}
	}
	return lost
}

func (f *facts) judgeClocks(add func(s severity, what, means, do string)) {
	const repair = "Check the time synchronisation (NTP) of that machine."
	if by := f.Status.ClockCorrection; by != 0 {
		add(warning, fmt.Sprintf("The clock of this coordinator is %s most storage nodes.", apart(-by, "ahead of", "behind")),
			"Reads and writes work, because it uses the time of the nodes.", repair)
	}
	for i := range f.Status.Nodes {
		n := &f.Status.Nodes[i]
		if !n.ClockKnown || n.Unavailable != nil || n.ClockOffset.Abs() < clockApart {
			continue
		}
		means := "Reads and writes work."
		if n.ClockOffset < -clockRejected {
			means = "It rejects new writes, so these need the other replicas."
		}
		add(warning, fmt.Sprintf("The clock of %s is %s the others.", n.ID, apart(n.ClockOffset, "ahead of", "behind")), means, repair)
	}
}

// apart returns a text such as "5s ahead of".
func apart(by time.Duration, ahead, behind string) string {
	if by < 0 {
		return by.Abs().Round(time.Second).String() + " " + behind
	}
	return by.Round(time.Second).String() + " " + ahead
}
