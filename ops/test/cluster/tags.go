package cluster

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/ring"
)

// Tags makes the workloads that start after it spread their keys over three hash tags, of which one is a SplitTag.
// Their listings, ranges and watches then lie within a tag, or across tags. Tenant may have any partition rule.
func Tags() Workload {
	return func(c *Cluster) func() {
		c.clients.tags = []string{
			c.SplitTag(), fmt.Sprintf("{a%d}", c.Rand.IntN(1000)), fmt.Sprintf("{z%d}", c.Rand.IntN(1000)),
		}
		c.Logf("the tags are %v", c.clients.tags)
		return func() {}
	}
}

// SplitTag returns a tag, with its braces, whose partition has a virtual node near its middle, and two replica sets.
func (c *Cluster) SplitTag() string {
	members := c.Engine().Cluster.View().Ring
	first := c.Rand.IntN(1 << 20)
	for i := range 1 << 20 {
		tag := fmt.Sprintf("{s%d}", first+i)
		span, _ := ring.Partitioner{Tenant: Tenant, Rule: ring.ByTag}.Span(tag)
		quarter := (span.Last - span.First) / 4
		middle := ring.Span{First: span.First + quarter, Last: span.Last - quarter}
		if len(members.ReplicaSets(middle, c.config.ReplicationFactor)) == 2 {
			return tag
		}
	}
	c.Fatalf("invalid run: no partition has two replica sets")
	return ""
}

// tagged is like numbered, but puts the tags in turn behind the prefix. With tags, the keys are sorted.
func tagged(prefix string, tags []string, count int) (keys []string) {
	if len(tags) == 0 {
		return numbered(prefix, count)
	}
	for i := range count {
		keys = append(keys, fmt.Sprint(prefix, tags[i%len(tags)], i))
	}
	slices.Sort(keys)
	return keys
}

// someTags returns one of the workloads' tags, or sometimes two. Without Tags, it returns none.
func (c *Cluster) someTags() []string {
	tags := c.clients.tags
	if len(tags) == 0 {
		return nil
	}
	return pick(c.Rand, [][]string{tags[:1], tags[1:2], tags[:2]})
}

// tagPrefix usually returns the prefix of one tag's keys in one of the folders. Otherwise it returns "".
func (c *Cluster) tagPrefix(folders ...string) string {
	if len(c.clients.tags) == 0 || c.Rand.IntN(3) == 0 {
		return ""
	}
	return pick(c.Rand, folders) + pick(c.Rand, c.clients.tags)
}
