package watch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestManyPrefixesMakeACoarserFilter(t *testing.T) {
	prefixes := []string{"config/a", "config/", strings.Repeat("long", coord.MaxFilterPrefixBytes)}
	for i := range 5000 {
		prefixes = append(prefixes, fmt.Sprintf("user/%d/", i*7919))
	}
	var filter coord.KeyFilter
	for _, prefix := range prefixes {
		filter = widen(filter, prefix)
		if !filter.Valid() || filter.Matches("order/1") || filter.Matches("config") {
			t.Fatalf("after %q, the filter is %q", prefix, filter)
		}
	}
	for _, prefix := range prefixes {
		if !filter.Matches(prefix + "key") {
			t.Fatalf("the filter %q lacks %q", filter, prefix)
		}
	}
}

// A response is already on its way when a watch with another prefix arrives.
func TestResponseCountsOnlyForItsFilter(t *testing.T) {
	f := newFeed(New(nil, nil, nil, 0), "shop", "shop")
	log := &tail{feed: f, newcomers: map[*audience]bool{}}
	f.tails[1] = log
	join := func(prefix string) *audience {
		w := &watch{req: coord.WatchRequest{Prefix: prefix}}
		f.audiences.add(w, f.tails)
		return w.audience
	}
	early := join("a")
	log.store(t.Context(), &coord.ChangesPage{Next: 1}, true)
	log.nextRequest(nil)
	late := join("b")
	for _, next := range []uint64{10, 20} {
		log.store(t.Context(), &coord.ChangesPage{Next: next}, false)
		if log.windowOf(late, 9) != nil || log.windowOf(late, 10) == nil || log.windowOf(early, 1) == nil {
			t.Errorf("at position %d, the windows are %+v and %+v", next, early.windows[log], late.windows[log])
		}
		log.nextRequest(nil)
	}
}
