package cli

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// consequences describes what a planned change does to the disks and the zones, and whether it would be accepted.
func (g *nodeCommands) consequences(plan *pb.PlanNodeChangeResponse) string {
	disks := [][]string{{"NODE", "DISK BEFORE", "AT PEAK", "AFTER", "FREE AFTER"}}
	for _, n := range plan.GetNodes() {
		disks = append(disks, plannedDiskRow(n))
	}
	text := "\n" + g.out.table(disks)

	zones := [][]string{{"ZONE", "MAY FAIL AFTERWARDS"}}
	for _, z := range plan.GetZones() {
		answer := "yes"
		if !z.GetMayFail() {
			answer = fmt.Sprintf("no: %.3g%% of the ring would have no majority", 100*z.GetLostShare())
		}
		zones = append(zones, []string{cmp.Or(z.GetZone(), "-"), answer})
	}
	if len(zones) > 1 {
		text += "\n" + g.out.table(zones)
	}

	var notes []string
	for _, warning := range plan.GetWarnings() {
		notes = append(notes, "Warning: "+warning)
	}
	if refusal := plan.GetRefusal(); refusal != "" {
		notes = append(notes, "This change would be refused, because "+refusal)
	}
	return text + paragraphs(notes...)
}

// plansGroups reports whether the cluster has groups after a planned change.
func plansGroups(plan *pb.PlanNodeChangeResponse) bool {
	return slices.ContainsFunc(plan.GetNodes(), func(n *pb.PlannedNode) bool { return n.GetGroupAfter() != "" })
}

// regroupingNote says what "node zones -apply" would do to the groups.
func regroupingNote(plan *pb.PlanNodeChangeResponse) string {
	changed := 0
	for _, n := range plan.GetNodes() {
		if n.GetGroupBefore() != n.GetGroupAfter() {
			changed++
		}
	}
	if changed == 0 {
		return "All nodes keep their groups."
	}
	return fmt.Sprintf("This also regroups the nodes: %d of %d would get a new group.", changed, len(plan.GetNodes()))
}

func plannedDiskRow(n *pb.PlannedNode) []string {
	size := n.GetDiskBytes()
	if size == 0 {
		return []string{n.GetNodeId(), "-", "-", "-", "-"}
	}
	share := func(used int64) string { return percent(100 * float32(used) / float32(size)) }
	return []string{
		n.GetNodeId(), share(n.GetDiskUsedBefore()), share(n.GetDiskUsedAtPeak()), share(n.GetDiskUsedAfter()),
		human.Size(max(size-n.GetDiskUsedAfter(), 0)),
	}
}
