//go:build ci || soak

package scenarios

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// startNode starts a stopped node again, and waits until both coordinators reach the node.
func startNode(c *harness.Cluster, i int) {
	id := c.Nodes[i].Start().ID
	harness.Eventually(c.T, timeout, func() error {
		if up := metric(c.T, c, "coordinator_replica_up", id); up != len(c.Coordinators) {
			return fmt.Errorf("%d coordinators reach %s", up, id)
		}
		return nil
	})
}

// metric returns the sum, over both coordinators, of the series that have a label with the given value.
func metric(t *testing.T, c *harness.Cluster, name, label string) (sum int) {
	t.Helper()
	for _, p := range c.Coordinators {
		_, page := harness.HTTPGetAs(t, c.Token, "http://"+p.Ops+"/metrics")
		for line := range strings.Lines(page) {
			if strings.HasPrefix(line, name+"{") && strings.Contains(line, strconv.Quote(label)) {
				value, err := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndex(line, " "):]), 64)
				must.Succeed(t, err)
				sum += int(value)
			}
		}
	}
	return sum
}
