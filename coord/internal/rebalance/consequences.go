package rebalance

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// shortage names the nodes on which the copy would pause, or returns nil. A node keeps the ranges that it loses until
// the copy has ended, so only its gains count.
func (f *forecast) shortage() *roomError {
	const mostNamed = 5
	relief := f.disks.relievedBy(f.m)
	var nodes, needs []string
	for _, id := range f.receivers() {
		gained := f.loads[id].gained
		if gained.bytes == 0 || !f.disks[id].Known() {
			continue
		}
		if room := f.diskAtStart(id).grown(gained).room(relief); room < 0 {
			nodes = append(nodes, id)
			needs = append(needs, fmt.Sprintf("node %s would receive %d MiB and needs %d MiB more free disk space",
				id, mebibytes(gained.onDisk), mebibytes(-room)))
		}
	}
	if nodes == nil {
		return nil
	}
	if len(needs) > mostNamed {
		needs = append(needs[:mostNamed], fmt.Sprintf("and %d more", len(nodes)-mostNamed))
	}
	return &roomError{nodes[0], "the data does not fit: " + strings.Join(needs, ", ") + "; " + wayToRoom(f.m)}
}

// mebibytes rounds up.
func mebibytes(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }

func wayToRoom(m *coord.Migration) string {
	switch {
	case m.Force:
		return "the copy will pause until you add a node, enlarge these disks or free some space"
	case topology.Rebuilds(m):
		return "the copy will pause until you enlarge these disks or free some space"
	case m.Kind == coord.MigrationAdd:
		return "give the node a larger disk, or fewer virtual nodes"
	}
	return "first add a node, enlarge these disks, or delete data and run: coordinator compact"
}

// warnings says what could not be checked, and which zones can no longer fail because of the migration.
func (f *forecast) warnings() (warnings []string) {
	unknown := slices.DeleteFunc(f.receivers(), func(id string) bool { return f.disks[id].Known() })
	if len(unknown) > 0 {
		warnings = append(warnings, fmt.Sprintf(
			"the disk space of %s is unknown", strings.Join(unknown, ", ")))
	}
	if f.unmeasured {
		warnings = append(warnings, "no replica has reported the size of some ranges, so more data may move")
	}

	before := f.zones(&f.before)
	for _, zone := range f.zones(&f.after) {
		couldFail := slices.Contains(before, coord.PlanZone{Name: zone.Name})
		if couldFail && zone.LostShare > 0 {
			warnings = append(warnings, fmt.Sprintf(
				"afterwards, the failure of zone %q leaves %.3g %% of the ring without a majority",
				zone.Name, 100*zone.LostShare))
		}
	}
	return warnings
}

// zones returns what the failure of each zone costs the tenants that are meant to survive it, which are those with at
// least three replicas. If there are only other tenants, they count instead.
func (f *forecast) zones(l *layout) (zones []coord.PlanZone) {
	if len(topology.RecordedZones(&l.topology)) == 0 {
		return nil
	}
	factors := slices.Compact(slices.Clone(f.factors))
	if len(factors) == 0 {
		factors = []int{coord.UsualReplicationFactor}
	}
	if at, _ := slices.BinarySearch(factors, coord.UsualReplicationFactor); at < len(factors) {
		factors = factors[at:]
	}

	worst := map[string]float64{}
	zoneOf := func(n ring.Node) string { return l.topology.Node(n.ID).Zone }
	for _, rf := range factors {
		for name, share := range l.ring.ZoneLosses(rf, zoneOf) {
			worst[name] = max(worst[name], share)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(worst)) {
		zones = append(zones, coord.PlanZone{Name: name, LostShare: worst[name]})
	}
	return zones
}
