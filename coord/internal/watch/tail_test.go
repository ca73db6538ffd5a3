package watch

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestFullTailIsNotCopiedForEachChange(t *testing.T) {
	full, page := &tail{feed: new(feed)}, &coord.ChangesPage{Changes: make([]coord.KeyChange, 1)}
	add := func() {
		page.Changes[0].At++
		full.add(page)
	}
	for range maxTail {
		add()
	}
	if allocations := testing.AllocsPerRun(2*maxTail, add); allocations >= 1 {
		t.Errorf("a change costs %v allocations", allocations)
	}
	if last := page.Changes[0].At; len(full.news) != maxTail || cap(full.news) > 2*maxTail || full.begin != last-maxTail {
		t.Errorf("after change %d, the tail has %d changes after position %d, and room for %d", last, len(full.news), full.begin, cap(full.news))
	}
}
