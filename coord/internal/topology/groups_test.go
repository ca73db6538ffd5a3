package topology

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// The tests write a cluster as its groups, such as "1:ax,by 2:cx". The first letter of a member is its id, and a second
// letter is its zone. In a cluster without groups, the number is missing: ":a,b,c".

func member(text string) coord.StorageNode {
	return coord.StorageNode{ID: text[:1], UUID: text, Host: "h", Port: 1, VirtualNodes: 8, Zone: text[1:]}
}

func clusterOf(text string) coord.Topology {
	t := Founded(NextVersion(&coord.Topology{}), coord.NewestClusterVersion)
	for group := range strings.FieldsSeq(text) {
		number, members, _ := strings.Cut(group, ":")
		for m := range strings.SplitSeq(members, ",") {
			n := member(m)
			n.Status = coord.NodeActive
			n.PlacedZone = n.Zone
			if number != "" {
				n.Group = "group-" + number
			}
			setNode(&t, n)
		}
	}
	return t
}

func groupsText(t coord.Topology) string {
	groups := groupsOf(t.RingNodes())
	var texts []string
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		var members []string
		for _, n := range groups[name] {
			members = append(members, n.ID+n.Zone)
		}
		texts = append(texts, strings.TrimPrefix(name, "group-")+":"+strings.Join(members, ","))
	}
	return strings.Join(texts, " ")
}

// migrated returns the topology after a whole migration, whose next ring must be the one that results.
func migrated(t *testing.T, from coord.Topology, m coord.Migration) coord.Topology {
	t.Helper()
	m.ID = "m" + strconv.FormatUint(from.Version, 10)
	queued := must.Value(Queue(&from, m))(t)
	joint := must.Value(Begin(&queued, m.ID, time.Now()))(t)
	after, _, err := Finish(&joint, time.Now())
	if err = errors.Join(err, checkGroups(&after)); err != nil {
		t.Fatal(err)
	}
	if next := must.Value(joint.NextRing())(t).Nodes(); !slices.Equal(next, after.RingNodes()) {
		t.Fatalf("keys were copied for the ring %v, but the ring is now %v", next, after.RingNodes())
	}
	return after
}

func addition(text string) coord.Migration {
	return coord.Migration{Kind: coord.MigrationAdd, Node: text[:1], Joining: new(member(text))}
}

func TestJoiningNodeTakesTheFullestGroupThatItFits(t *testing.T) {
	for _, c := range []struct{ before, joining, after string }{
		{"", "a", "1:a"},
		{"1:a,b", "c", "1:a,b,c"},
		{"1:a,b,c", "d", "1:a,b,c 2:d"},
		{"1:a 2:b,c", "d", "1:a 2:b,c,d"},
		{"1:a,b 2:c,d", "e", "1:a,b,e 2:c,d"},
		{"1:a,b,c 3:d,e,f", "g", "1:a,b,c 2:g 3:d,e,f"},
		{"1:ax,bx", "cx", "1:ax,bx,cx"},
		{"1:ax,by", "cx", "1:ax,by 2:cx"},
		{"1:ax,by 2:cx", "dy", "1:ax,by 2:cx,dy"},
		{"1:ax,by 2:cx", "dz", "1:ax,by,dz 2:cx"},
		{"1:a,b", "cx", "1:a,b,c"}, // The zone is only recorded.
		{":a,b,c", "d", ":a,b,c,d"},
	} {
		before := clusterOf(c.before)
		if got := groupsText(WithMember(&before, member(c.joining))); got != c.after {
			t.Errorf("%s joins %q at once: %q, want %q", c.joining, c.before, got, c.after)
		}
		if got := groupsText(migrated(t, before, addition(c.joining))); got != c.after {
			t.Errorf("%s joins %q by a migration: %q, want %q", c.joining, c.before, got, c.after)
		}
	}
}

func TestRegroupingKeepsTheFullestGroups(t *testing.T) {
	for _, c := range []struct{ before, after string }{
		{":a,b,c", "1:a,b,c"},
		{":a,b,c,d,e,f,g", "1:a,b,c 2:d,e,f 3:g"},
		{":ax,bx,cy,dy,ez,fz", "1:ax,cy,ez 2:bx,dy,fz"},
		{":aw,bx,cy,dz,ez,fw", "1:aw,bx,dz 2:cy,ez,fw"},
		{"1:a,b 2:c", "1:a,b,c"},
		{"1:a 2:b,c,d 3:e,f", "2:b,c,d 3:a,e,f"},
		{"1:a,b 2:c,d 3:e", "1:a,b,e 2:c,d"},
		{"1:ax,bx,cy 2:dy,ez,fz", "1:ax,cy,fz 2:bx,dy,ez"},
		{"1:ax,bx,cx 2:dx,ey,fz", "1:ax 2:dx,ey,fz 3:bx 4:cx"},
		{"1:ax,by 2:cx,dy", "1:ax,by 2:cx,dy"},
		{"2:a,b,c 5:d", "2:a,b,c 5:d"},
	} {
		before := clusterOf(c.before)
		if got := groupsText(migrated(t, before, coord.Migration{Kind: coord.MigrationZones})); got != c.after {
			t.Errorf("%q becomes %q, want %q", c.before, got, c.after)
		}
		if helps := RegroupingHelps(&before); helps != (c.before != c.after) {
			t.Errorf("regrouping helps %q: %t", c.before, helps)
		}
	}
}

// joinedOn returns a cluster whose nodes a, b, c, ... have joined in that order, each on the host that a letter names.
func joinedOn(t *testing.T, hosts string) coord.Topology {
	cluster := clusterOf("")
	for i, host := range hosts {
		m := addition(string(rune('a' + i)))
		m.Joining.Host = string(host)
		m.Joining.Port = 1 + i
		cluster = migrated(t, cluster, m)
	}
	return cluster
}

func TestGroupsKeepTheNodesOfAHostApart(t *testing.T) {
	for _, c := range []struct{ hosts, joined, regrouped string }{
		{"xxxxxx", "1:a,b,c 2:d,e,f", "1:a,b,c 2:d,e,f"},
		{"xyzxyz", "1:a,b,c 2:d,e,f", "1:a,b,c 2:d,e,f"},
		{"xyzxxyyzz", "1:a,b,c 2:d,f,h 3:e,g,i", "1:a,b,c 2:d,f,h 3:e,g,i"},
		{"xyxy", "1:a,b 2:c,d", "1:a,b 2:c,d"},
		{"xxxyyyzzz", "1:a,b,c 2:d,g 3:e,h 4:f,i", "2:b,d,g 3:c,e,h 4:a,f,i"},
	} {
		cluster := joinedOn(t, c.hosts)
		if got := groupsText(cluster); got != c.joined {
			t.Errorf("nodes on the hosts %s form %q, want %q", c.hosts, got, c.joined)
		}
		cluster = migrated(t, cluster, coord.Migration{Kind: coord.MigrationZones})
		if got := groupsText(cluster); got != c.regrouped || RegroupingHelps(&cluster) {
			t.Errorf("nodes on the hosts %s are regrouped to %q, want %q for good", c.hosts, got, c.regrouped)
		}
	}
}

// Otherwise the status would advise a regrouping for ever, or after each new machine.
func TestRegroupingHelpsOnlyOnceAndNotAfterJoins(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		zones := [][]string{{""}, {"x", "y"}, {"x", "y", "z"}, {"v", "w", "x", "y", "z"}}[random.IntN(4)]
		cluster := clusterOf("")
		for id := 'a'; id < 'p'; id++ {
			balanced := !RegroupingHelps(&cluster) && (len(zones) == 1 || inSeveralZones(cluster.RingNodes()))
			cluster = migrated(t, cluster, addition(string(id)+zones[random.IntN(len(zones))]))
			if balanced && RegroupingHelps(&cluster) {
				t.Fatalf("after %c has joined, regrouping helps %q", id, groupsText(cluster))
			}

			if random.IntN(3) == 0 && len(cluster.Nodes) > 1 {
				leaving := cluster.Nodes[random.IntN(len(cluster.Nodes))].ID
				cluster = migrated(t, cluster, coord.Migration{Kind: coord.MigrationRemove, Node: leaving})
			}
			if random.IntN(4) == 0 {
				cluster = migrated(t, cluster, coord.Migration{Kind: coord.MigrationZones})
				if RegroupingHelps(&cluster) {
					t.Fatalf("regrouping helps %q again", groupsText(cluster))
				}
			}
		}
	}
}

func TestNewClusterHasGroups(t *testing.T) {
	if got := groupsText(topologyOf("a")); got != "1:a" {
		t.Errorf("a new cluster is %q", got)
	}
}

func TestUpgradeFormsNoGroups(t *testing.T) {
	old := clusterOf(":a,b")
	upgraded := must.Value(Upgraded(&old, old.ClusterVersion()+1))(t)
	if got := groupsText(upgraded); got != ":a,b" || !RegroupingHelps(&upgraded) {
		t.Errorf("an upgraded cluster is %q; regrouping helps: %t", got, RegroupingHelps(&upgraded))
	}
}

// A metadata store that went back in time may issue an epoch twice. The topology's id must then tell the rings apart.
func TestGroupsDecideQuorums(t *testing.T) {
	one := clusterOf("1:a,b,c 2:d")
	other := NextVersion(&one)
	other.Node("c").Group = "group-2"
	if one.ID().Ring == other.ID().Ring {
		t.Error("topologies with different groups have the same hash")
	}
	if err := CheckStep(&one, &coord.TopologyStep{Next: other}); !errors.Is(err, coord.ErrInvariant) {
		t.Errorf("a group changes within an epoch: %v", err)
	}
}

func TestInvalidGroupsAreNoStep(t *testing.T) {
	for _, next := range []coord.Topology{clusterOf("1:a,b,c,d"), clusterOf("1:a :b")} {
		err := CheckStep(&coord.Topology{}, &coord.TopologyStep{Next: next})
		if !errors.Is(err, coord.ErrInvariant) {
			t.Errorf("%q at epoch %d: %v", groupsText(next), next.Epoch, err)
		}
	}
}
