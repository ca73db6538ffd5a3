package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (g *keyCommands) explainCommand() *cli.Command {
	return &cli.Command{
		Name: "explain", ArgsUsage: "KEY", Usage: "Show the replicas of a key and what an operation on it would do",
		Description: `Replicas are listed in the order in which they are asked. STANDING decides it:
preferred, far (in another zone than the coordinator), slow (compared with the
others), behind (it has missed writes; only at consistency one), silent, down.
It also shows the lock of a transaction.
Needs the admin role if tokens are required.`,
		Flags: g.conn.flags("tenant consistency"), Action: g.explainKey,
	}
}

func (g *keyCommands) explainKey(ctx context.Context, cmd *cli.Command) error {
	a, err := call(ctx, g.conn, pb.CoordinatorServiceClient.Explain,
		&pb.ExplainRequest{TenantId: g.conn.tenant, Key: args(cmd)[0], Consistency: g.conn.consistency})
	if err != nil {
		return err
	}
	return g.out.message(a, g.formatExplanation(a)+g.spellingNote(ctx, a))
}

// spellingNote names the other spelling of an absent key, if that exists.
func (g *keyCommands) spellingNote(ctx context.Context, a *pb.ExplainResponse) string {
	// A read of a locked key would end the transaction that the user is looking at.
	if g.out.json || a.GetLock() != nil {
		return ""
	}
	other := g.otherSpelling(ctx, a.GetKey())
	if other == "" || !isAbsent(g.probe(ctx, a.GetKey())) {
		return ""
	}
	return paragraphs(fmt.Sprintf("This key is absent, but %q exists.", other))
}

// partitionNote names the tenant's rule and the key's partition.
func partitionNote(a *pb.ExplainResponse) string {
	switch rule := a.GetPartitionBy(); {
	case a.GetPartitionTag() != "":
		return ", partition by tag: " + human.Text("{"+a.GetPartitionTag()+"}")
	case rule == ring.ByTag.String():
		return ", partition by tag: the key has none"
	default:
		return ", partition by " + rule
	}
}

func (g *keyCommands) formatExplanation(a *pb.ExplainResponse) string {
	text := g.out.properties("key", human.Text(a.GetKey()), "tenant", fmt.Sprintf("%s, replication factor %d%s",
		a.GetTenantId(), a.GetReplicationFactor(), partitionNote(a)),
		"token", fmt.Sprintf("%016x, at %.2f%% of the ring of epoch %d",
			a.GetToken(), float64(a.GetToken())/(1<<64)*100, a.GetEpoch()))
	rows := [][]string{{"#", "NODE", "ADDRESS", "PLACE", "STANDING", "LATENCY", "P95", "CALLS"}}
	zones := slices.ContainsFunc(a.GetReplicas(), func(r *pb.ExplainedReplica) bool { return r.GetZone() != "" })
	if zones {
		rows[0][3] = "ZONE" // The zone replaces the column PLACE, because the table must fit the screen.
	}
	notes := groupNotes(a.GetReplicas())
	for i, r := range a.GetReplicas() {
		rows = append(rows, []string{
			fmt.Sprint(i + 1), r.GetNodeId(), shortAddress(r.GetAddress()), fmt.Sprint(r.GetPlace()), r.GetStanding(),
			micros(r.GetLatencyUs()), micros(r.GetP95Us()), fmt.Sprint(r.GetOutstanding()),
		})
		if zones {
			rows[i+1][3] = cmp.Or(r.GetZone(), "-")
		}
		if reason := r.GetUnavailableReason(); r.GetServesReads() {
			notes = append(notes, fmt.Sprintf("Node %s serves only reads: %s", r.GetNodeId(), reason))
		} else if reason != "" {
			notes = append(notes, fmt.Sprintf("Node %s is down: %s", r.GetNodeId(), reason))
		}
		notes = append(notes, backlogNotes(&pb.NodeStatus{
			Node: &pb.StorageNodeInfo{NodeId: r.GetNodeId()}, Hints: r.GetHints(), DirtyRanges: r.GetDirtyRanges(),
		})...)
	}
	text += "\n" + g.out.table(rows)
	if missing := int(a.GetReplicationFactor()) - len(a.GetReplicas()); missing > 0 {
		text += fmt.Sprintf("and %d more for which there is no active node\n", missing)
	}
	text += "\n"
	for _, l := range a.GetLevels() {
		met := "can be met"
		asked := ""
		if !l.GetMet() {
			met = "cannot be met now"
		}
		if l.GetConsistency() == a.GetConsistency() {
			asked = " (the level of this request)"
		}
		text += fmt.Sprintf("%-8s needs %d of %d: %s%s\n",
			l.GetConsistency(), l.GetNeed(), a.GetReplicationFactor(), met, asked)
	}
	if lock := a.GetLock(); lock != nil {
		notes = append(notes, describeLock(lock))
	}
	return text + paragraphs(notes...) + paragraphs(readPlan(a), writePlan(a))
}

// groupNotes names the replicas in each group. A further column would not fit the screen.
func groupNotes(replicas []*pb.ExplainedReplica) (notes []string) {
	members := map[string][]string{}
	for _, r := range replicas {
		members[r.GetGroup()] = append(members[r.GetGroup()], r.GetNodeId())
	}
	delete(members, "")
	for _, group := range slices.Sorted(maps.Keys(members)) {
		notes = append(notes, fmt.Sprintf("In %s: %s.", group, human.Enumerate("and", members[group]...)))
	}
	return notes
}

func describeLock(l *pb.ExplainedLock) string {
	state := "cannot be read, so reads of the key fail"
	switch l.GetState() {
	case "open":
		state = "is open: a read would wait, and abort the transaction after a second"
	case "committed":
		state = "is committed: a read would first apply its change"
	case "aborted":
		state = "shows that it was aborted: a read would first remove the lock"
	}
	return fmt.Sprintf("The key is locked by transaction %s, which began at %s. Its record %s %s.",
		l.GetTransactionId(), time.UnixMilli(l.GetSinceMs()).UTC().Format(time.RFC3339), l.GetRecord(), state)
}

// readPlan describes which replicas a read of the key would ask. The response lists them in the order of asking.
func readPlan(a *pb.ExplainResponse) string {
	asked := firstNodes(a, need(a), true)
	if asked == "" {
		return "A read would fail at once: too few replicas can be asked."
	}
	others := ""
	if need(a) > 1 {
		others = ", its value from the first and its version from the others"
	}
	return fmt.Sprintf("A read would ask %s%s; after %s without a response, one more.",
		asked, others, micros(a.GetHedgeAfterUs()))
}

func writePlan(a *pb.ExplainResponse) string {
	if !askedLevel(a).GetMet() {
		return "A write would fail at once, without effect."
	}
	heads := min(need(a), int(a.GetReplicationFactor())/2+1)
	acknowledgements := "one acknowledgement"
	if need(a) > 1 {
		acknowledgements = fmt.Sprintf("%d acknowledgements", need(a))
	}
	return fmt.Sprintf("A write would ask %s for the version held, then send to all, and respond after %s.",
		firstNodes(a, heads, false), acknowledgements)
}

func need(a *pb.ExplainResponse) int { return int(askedLevel(a).GetNeed()) }

func askedLevel(a *pb.ExplainResponse) *pb.ExplainedLevel {
	for _, l := range a.GetLevels() {
		if l.GetConsistency() == a.GetConsistency() {
			return l
		}
	}
	return nil
}

// firstNodes lists the first n replicas that can count towards a read's or a write's quorum,
// or "" if there are too few.
func firstNodes(a *pb.ExplainResponse, n int, read bool) string {
	var names []string
	for _, r := range a.GetReplicas() {
		if (r.GetUnavailableReason() == "" || (read && r.GetServesReads())) && len(names) < n {
			names = append(names, r.GetNodeId())
		}
	}
	// While a node is rebuilt, fewer than n replicas may meet the consistency level.
	if len(names) < n && !askedLevel(a).GetMet() {
		return ""
	}
	return human.Enumerate("and", names...)
}

func micros(us int64) string {
	if us == 0 {
		return "-"
	}
	d := time.Duration(us) * time.Microsecond
	switch { // Long durations are rounded to keep columns narrow.
	case d >= 10*time.Second:
		d = d.Round(100 * time.Millisecond)
	case d >= 10*time.Millisecond:
		d = d.Round(100 * time.Microsecond)
	}
	return d.String()
}
