package conformance

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func scanSpan(c *replicaCase) {
	c.open()
	all := append(c.fill("t", "key", 60), c.fill("u", "key", 60)...)
	slices.SortFunc(all, coord.Position.Compare)
	for _, cut := range []struct{ from, to int }{{0, 0}, {0, 119}, {30, 31}, {40, 90}, {119, 119}} {
		span := ring.Span{First: all[cut.from].Token, Last: all[cut.to].Token}
		for _, tenant := range []string{"", "u"} {
			var want, got []coord.Position
			for _, p := range all {
				if span.Contains(p.Token) && (tenant == "" || p.Keyspace == tenant) {
					want = append(want, p)
				}
			}
			for req := (coord.ScanRequest{Span: span, Keyspace: tenant, Limit: 9}); ; {
				page, err := ask(c, req)
				if err != nil {
					c.t.Fatal(err)
				}
				for _, item := range page.Items {
					got = append(got, item.Position)
				}
				req.After = page.Next
				if req.After == nil {
					break
				}
			}
			c.wantPositions(got, want)
		}
		// A position before the span does not extend the span.
		page, err := ask(c, coord.ScanRequest{Span: span, After: &coord.Position{}, Limit: 1})
		if err != nil || len(page.Items) != 1 || page.Items[0].Position != all[cut.from] {
			c.t.Errorf("after a position before the span: got %+v and error %v, want %+v first",
				page.Items, err, all[cut.from])
		}
	}
}

func (c *replicaCase) dead(age time.Duration) []string {
	c.t.Helper()
	req := coord.GarbageRequest{Span: ring.Everything(), DeadFor: age, Limit: 100}
	page, err := ask(c, req)
	if err != nil {
		c.t.Fatal(err)
	}
	var keys []string
	for _, item := range page.Items {
		keys = append(keys, item.Position.Key)
	}
	slices.Sort(keys)
	return keys
}

func scanDead(c *replicaCase) {
	c.open()
	at := now()
	c.apply("t", "alive", version(at, "c1", "value"))
	c.apply("t", "gone", deletion(at, "c1"))
	later := version(at, "c1", "later")
	over := version(at-int64(time.Hour), "c1", "over")
	later.Expires = at + int64(time.Hour)
	over.Expires = at - int64(time.Minute)
	c.apply("t", "later", later)
	c.apply("t", "over", over)
	if got := c.dead(time.Hour); len(got) != 0 {
		c.t.Errorf("dead for an hour: %q, want none", got)
	}
	want := []string{"gone", "over"}
	for deadline := time.Now().Add(responseTimeout); ; time.Sleep(time.Millisecond) {
		got := c.dead(50 * time.Millisecond)
		if slices.Equal(got, want) {
			break
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("dead for 50 ms: %q, want %q", got, want)
		}
	}
	// The node must have held the version for this long by its own clock,
	// whatever the version's timestamp is.
	if got := c.dead(10 * time.Minute); len(got) != 0 {
		c.t.Errorf("dead for 10 minutes: %q, want none", got)
	}
}

// wantChecksums compares the checksums of spans with the result of a scan.
func (c *replicaCase) wantChecksums(spans []ring.Span, keyspace string) {
	c.t.Helper()
	var got []coord.SpanChecksums
	for len(got) < len(spans) {
		some, err := ask(c, coord.ChecksumRequest{Spans: spans[len(got):], Keyspace: keyspace})
		if err != nil || len(some) == 0 {
			c.t.Fatalf("got checksums of %d spans, error %v", len(some), err)
		}
		got = append(got, some...)
	}
	if len(got) != len(spans) {
		c.t.Fatalf("got checksums of %d spans, want of %d", len(got), len(spans))
	}
	page, err := ask(c, coord.ScanRequest{Span: ring.Everything(), Limit: coord.MaxScanPage})
	if err != nil || page.Next != nil {
		c.t.Fatalf("scan: error %v, next %v", err, page.Next)
	}
	for i, span := range spans {
		want := map[string]coord.KeyspaceChecksum{}
		for _, item := range page.Items {
			if p := item.Position; span.Contains(p.Token) && (keyspace == "" || p.Keyspace == keyspace) {
				s := want[p.Keyspace]
				want[p.Keyspace] = coord.KeyspaceChecksum{
					Keyspace: p.Keyspace,
					Keys:     s.Keys + 1,
					Checksum: s.Checksum ^ coord.VersionChecksum(p.Key, &item.Head),
				}
			}
		}
		for _, s := range got[i] {
			if want[s.Keyspace] != s {
				c.t.Errorf("span %x, keyspace %q: got %+v, want %+v", span, s.Keyspace, s, want[s.Keyspace])
			}
		}
		if !slices.IsSortedFunc(got[i], func(a, b coord.KeyspaceChecksum) int {
			return strings.Compare(a.Keyspace, b.Keyspace)
		}) {
			c.t.Errorf("span %x: the checksums are not sorted by keyspace", span)
		}
		if len(got[i]) != len(want) {
			c.t.Errorf("span %x: got checksums of %d spaces, want of %d", span, len(got[i]), len(want))
		}
	}
}

var sumSpans = []ring.Span{
	ring.Everything(), {First: 0, Last: 0}, {First: 0, Last: 1 << 63}, {First: 1<<63 + 1, Last: ^ring.Token(0)},
	{First: 1<<60 + 12345, Last: 7<<60 + 98765}, {First: 1 << 61, Last: 1<<61 + 1000},
	{First: 3 << 61, Last: 3<<61 + 1<<50},
}

// checksumsOfManyKeyspaces asks for more checksums than a response should contain.
func checksumsOfManyKeyspaces(c *replicaCase) {
	c.open()
	for i := range 40 {
		c.fill(strconv.Itoa(i), "key", 1)
	}
	c.wantChecksums(slices.Repeat([]ring.Span{ring.Everything()}, coord.MaxChecksumSpans/2), "")
}

func checksumsOfHeld(c *replicaCase) {
	c.open()
	c.wantChecksums(sumSpans, "")
	positions := append(c.fill("t", "key", 300), c.fill("u\x011", "key", 100)...)
	spans := append([]ring.Span{{First: positions[7].Token, Last: positions[7].Token}}, sumSpans...)
	c.wantChecksums(spans, "")
	c.wantChecksums(spans, "t")
	c.wantChecksums(spans, "nobody")
	for i, p := range positions[:40] {
		held := c.head(p.Keyspace, p.Key)
		if i%2 == 0 {
			c.drop(p.Keyspace, p.Key, held)
		} else {
			c.apply(p.Keyspace, p.Key, version(held.Timestamp+1000, "c2", "changed"))
		}
	}
	c.wantChecksums(spans, "")
	_, err := ask(c, coord.ChecksumRequest{
		Spans: make([]ring.Span, coord.MaxChecksumSpans+1),
	})
	if err == nil {
		c.t.Errorf("more than %d spans were accepted", coord.MaxChecksumSpans)
	}
}

func checksumsEqual(c *replicaCase) {
	checksums := func(forwards bool) coord.SpanChecksums {
		c.open()
		for i := range 50 {
			if !forwards {
				i = 49 - i
			}
			key := fmt.Sprint("k", i)
			at := int64(1_700_000_000_000_000_000 + i)
			if forwards {
				c.apply("t", key, version(at-5, "c1", "replaced"))
			}
			c.apply("t", key, version(at, "c1", "value"))
		}
		got, err := ask(c, coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}})
		if err != nil {
			c.t.Fatal(err)
		}
		return got[0]
	}
	one := checksums(true)
	other := checksums(false)
	if !slices.Equal(one, other) || len(one) != 1 || one[0].Keys != 50 {
		c.t.Errorf("got %+v and %+v, want the same of 50 keys", one, other)
	}
	c.apply("t", "k7", version(1_700_000_000_000_001_000, "c1", "value"))
	got, err := ask(c, coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}})
	if err != nil || slices.Equal(got[0], one) {
		c.t.Errorf("after another write: %+v and error %v, want another sum", got, err)
	}
}

func checksumsReopened(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	c.fill("t", "key", 200)
	c.wantChecksums(sumSpans, "")
	c.r = c.suite.Reopen(c.t, c.r)
	c.wantChecksums(sumSpans, "")
	c.fill("t", "more", 200)
	c.wantChecksums(sumSpans, "")
}

func spanSizes(c *replicaCase) {
	c.open()
	at := now()
	c.apply("t", "key", version(at, "c1", "overwritten"))
	c.apply("t", "key", version(at+1, "c1", strings.Repeat("v", 5000)))
	c.apply("u", "key", version(at, "c1", ""))

	req := coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}, Sizes: true}
	got, err := ask(c, req)
	for began := time.Now(); err != nil && time.Since(began) < time.Minute; {
		time.Sleep(10 * time.Millisecond) // A node that has just started is still counting its keys.
		got, err = ask(c, req)
	}
	if err != nil || len(got) != 1 || len(got[0]) != 2 {
		c.t.Fatalf("got %+v and error %v, want the sizes of two keyspaces", got, err)
	}
	for i, value := range []int{5000, 0} {
		want := int64(coord.HeadBytes + len("t") + len("key") + value)
		if s := got[0][i]; s.Keys != 1 || s.Bytes != want || s.DiskBytes <= 0 {
			c.t.Errorf("got %+v, want one key of %d bytes", s, want)
		}
	}
}
