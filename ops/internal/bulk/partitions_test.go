package bulk

import (
	"fmt"
	"testing"
)

func TestLargePartitionIsFoundAmongManySmallOnes(t *testing.T) {
	const limit = 100
	c := newPartitionCounter(limit)
	for i := range 5000 {
		c.add(fmt.Sprintf("customer/{%d}", i), 100)
	}
	for i := range 5000 { // Each key of the large partition is smaller than any other partition.
		c.add(fmt.Sprintf("order/%d/{large}", i), 10)
		c.add(fmt.Sprintf("order/%d/{%[1]d}", i), 100)
		c.add("no tag", 1000)
	}
	if got := c.largest()[0]; got.Tag != "large" || got.Bytes != 50_000 || len(c.byTag) > limit {
		t.Errorf("the largest of %d partitions is %+v", len(c.byTag), got)
	}
}
