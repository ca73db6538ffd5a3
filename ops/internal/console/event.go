package console

import (
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/verdict"
)

// maxEvents limits the remembered events.
const maxEvents = 200

// event is something that has happened to the cluster.
type event struct {
	AtMillis int64            `json:"at"`
	Severity verdict.Severity `json:"severity"`
	Text     string           `json:"text"`
}

// changes derives events, such as a node going down, from two snapshots of the state. The first snapshot may be nil.
func changes(before, after *sample) (events []event) {
	add := func(s verdict.Severity, format string, args ...any) {
		events = append(events, event{after.at.UnixMilli(), s, cut(fmt.Sprintf(format, args...), maxErrorBytes)})
	}
	was := new(verdict.Facts)
	is := &after.facts
	if before != nil {
		was = &before.facts
	}
	switch {
	case is.Ready && !was.Ready:
		add(verdict.OK, "this coordinator is ready")
	case !is.Ready && is.Reason != was.Reason && before != nil:
		add(verdict.Degraded, "%s", is.Reason)
	}
	for _, d := range is.Dependencies {
		at := slices.IndexFunc(was.Dependencies, func(old health.Dependency) bool { return old.Name == d.Name })
		if !was.Ready || at < 0 || was.Dependencies[at].State == d.State {
			continue // A dependency causes an event only if its state changes after the process has become ready.
		}
		if d.State == "up" {
			add(verdict.OK, "%s works again", is.Store(d))
		} else {
			add(verdict.Failing, "%s %s: %s", is.Store(d), verdict.Trouble(d), d.Error)
		}
	}
	if !is.Running {
		return events
	}
	for i := range is.Status.Nodes {
		n := &is.Status.Nodes[i]
		at := slices.IndexFunc(was.Status.Nodes, func(old coord.NodeState) bool { return old.ID == n.ID })
		down := at >= 0 && was.Status.Nodes[at].Unavailable != nil
		switch {
		case !down && n.Unavailable != nil:
			add(verdict.Failing, "%s is down: %v", n.ID, n.Unavailable)
		case down && n.Unavailable == nil:
			add(verdict.OK, "%s is back", n.ID)
		}
	}
	if by := is.Status.ClockCorrection; (by == 0) != (was.Status.ClockCorrection == 0) {
		if by == 0 {
			add(verdict.OK, "the clock of this coordinator agrees with the others again")
		} else {
			add(verdict.Degraded, "the clock of this coordinator is wrong by %v", by.Abs().Round(time.Second))
		}
	}
	if m := after.ended; m != nil {
		how := verdict.OK
		if m.Status != coord.MigrationCompleted {
			how = verdict.Degraded
		}
		add(how, "topology change %s: %s", m.Status, verdict.Describe(&m.Migration))
	}
	if m := is.Status.Migration; m != nil && (was.Status.Migration == nil || was.Status.Migration.ID != m.ID) {
		add(verdict.Degraded, "topology change begun: %s", verdict.Describe(&m.Migration))
	}
	return events
}
