package verdict

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func expectVerdict(t *testing.T, f Facts, severity Severity, parts ...string) {
	t.Helper()
	v := Judge(f)
	for _, part := range parts {
		if v.Severity() != severity || !strings.Contains(fmt.Sprint(v), part) {
			t.Errorf("got %v, want %s with %q", v, severity, part)
		}
	}
}

func TestZonesThatMustNotFail(t *testing.T) {
	var risks riskFinder // The cases share it, so an outdated result would show.
	for _, c := range []struct {
		zones, placed string // Each node has a letter, or "-" for no zone.
		factor        int
		severity      Severity
		says          string
	}{
		{"aaa", "aaa", 3, OK, "All is well"},
		{"aab", "aab", 2, OK, "All is well"},
		{"aab", "aab", 3, Degraded, "Zone a holds a majority"},
		{"acb", "aab", 3, OK, "All is well"},
		{"--b", "--b", 3, Degraded, "without a zone"},
		{"aabb", "aabb", 3, Degraded, "Zone b holds a majority"},
		{"aabbcc", "------", 3, Degraded, "node zones -apply"},
		{"aabbcc", "aabbcc", 3, OK, "All is well"},
		{"aabbcc", "aabbcc", 4, Degraded, "at least half"},
		{"aabbcc", "aabbcc", 5, OK, "All is well"},
		{"aaabc", "aaabc", 5, Degraded, "5 replicas cannot use about 100 %"},
	} {
		f := cluster(len(c.zones), factors(1, c.factor))
		for i := range f.Status.Nodes {
			f.Status.Nodes[i].Zone = strings.Trim(c.zones[i:i+1], "-")
			f.Status.Nodes[i].PlacedZone = strings.Trim(c.placed[i:i+1], "-")
		}
		f.ZoneRisks = risks.zones(f.Status.Nodes, f.Factors)
		expectVerdict(t, f, c.severity, c.says)
	}
}

func TestHostsThatMustNotFail(t *testing.T) {
	var risks riskFinder // The cases share it, so an outdated result would show.
	for _, c := range []struct {
		hosts    string // Each three nodes in a row are a group.
		severity Severity
		says     string
	}{
		{"a a a", OK, "All is well"},
		{"a b c a b c", OK, "All is well"},
		{"embedded embedded embedded 127.0.0.1 localhost ::1", OK, "All is well"},
		{"a A. b", Degraded, "Host a holds a majority"},
		{"a b c d d e", Degraded, "If d fails, tenants with 3 replicas cannot use about"},
		{"a a a b b b c c c", Degraded, "Each of the hosts a, b, c holds a majority"},
		{"127.0.0.2 127.0.0.2 127.0.0.3", Degraded, "node zones -apply"},
		{"a b c a", Degraded, "Host a"}, // The last node borrows replicas from the group.
	} {
		hosts := strings.Fields(c.hosts)
		f := cluster(len(hosts), nil)
		for i, host := range hosts {
			f.Status.Nodes[i].Host = host
			f.Status.Nodes[i].Group = fmt.Sprint("group-", 1+i/3)
		}
		f.HostRisks = risks.hosts(f.Status.Nodes, f.Factors)
		expectVerdict(t, f, c.severity, c.says)
	}
}

func TestRegroupingIsOnlyAdvice(t *testing.T) {
	helps := func(f *Facts) { f.Status.RegroupingHelps = true }
	expectVerdict(t, cluster(3, helps), OK, "All is well", "cheapest before", "node zones -plan")
	expectVerdict(t, cluster(6, helps), OK, "All is well", "fewer pairs", "node zones -plan")

	f := cluster(6, stop(1, 2))
	helps(&f)
	f.Outages = []coord.Outage{{Factor: 3, Reads: 0.2, Writes: 0.2}}
	if v := fmt.Sprint(Judge(f)); strings.Contains(v, "Regrouping") {
		t.Errorf("the advice distracts from an outage: %s", v)
	}
}

func TestOutagesOfListingsAndPartitions(t *testing.T) {
	f := cluster(12, stop(1, 2))
	f.Outages = []coord.Outage{{Factor: 3, Listings: true}}
	expectVerdict(t, f, Failing, "All keys can be read", "listings and ranges fail")

	f.Outages = []coord.Outage{
		{Factor: 3, Reads: 0.05, Writes: 0.05, Listings: true, Partitioned: true, Tenants: []string{"shop"}},
	}
	expectVerdict(t, f, Failing, "5 % of the keys or whole partitions", "within one partition", "affects tenant shop")
}

func TestNodeThatWaitsToJoinIsNamed(t *testing.T) {
	f := cluster(4, func(f *Facts) { f.Status.Nodes[3].Status = coord.NodeInactive })
	expectVerdict(t, f, Degraded, "storage-4 runs, but is not a member yet")

	stop(4)(&f)
	expectVerdict(t, f, Degraded, "storage-4 is to join", "All keys can be read and written.")
}

func TestMigrationWithoutRoomIsNamed(t *testing.T) {
	m := coord.Migration{Kind: coord.MigrationRemove, Node: "storage-4", PausedFor: "storage-1"}
	f := cluster(4, func(f *Facts) { f.Postponed = []coord.MigrationState{{Migration: m}} })
	f.Postponed[0].Waiting = "enlarge its disk"
	expectVerdict(t, f, Degraded, "disk space on storage-1: storage-4 leaves", "enlarge its disk")
}

func TestMigrationThatWaitsForTransactionsIsNamed(t *testing.T) {
	m := coord.MigrationState{Migration: coord.Migration{Kind: coord.MigrationRemove, Node: "storage-4"}}
	m.Waiting = "bring back the storage nodes"
	f := cluster(4, func(f *Facts) { f.Postponed = []coord.MigrationState{m} })
	expectVerdict(t, f, Degraded, "before earlier transactions end: storage-4 leaves", m.Waiting)
}

// machine responds as any node of a cluster, and counts the calls.
type machine struct {
	cluster string
	calls   int
}

func (m *machine) Identify(_ context.Context, n coord.StorageNode) (coord.NodeDescription, error) {
	m.calls++
	return coord.NodeDescription{ID: n.ID, Cluster: m.cluster}, nil
}

func TestFormerMemberIsNamedWhileItRuns(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var outsiders Outsiders
		m := &machine{cluster: "ours"}
		topology := &coord.Topology{Cluster: "ours", Nodes: []coord.StorageNode{{ID: "a", Port: 1}, {ID: "b", Port: 1}}}
		probe := func(after time.Duration, calls, running int) {
			t.Helper()
			time.Sleep(after)
			outsiders.Probe(t.Context(), topology, nil, m)
			if got := outsiders.list(nil); m.calls != calls || len(got) != running {
				t.Fatalf("got %v after %d calls, want %d nodes after %d", got, m.calls, running, calls)
			}
		}
		probe(0, 0, 0)

		topology.Nodes = topology.Nodes[:1]
		probe(time.Second, 1, 1)
		probe(time.Second, 1, 1)
		f := cluster(3, func(f *Facts) { f.Outsiders = outsiders.list(nil) })
		expectVerdict(t, f, OK, "[{ok All is well", "Node b runs, but is not a member")

		m.cluster = "theirs"
		probe(outsiderPause, 2, 0)
		probe(outsiderMemory, 2, 0)
	})
}
