package conformance

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// fill writes n keys of a tenant, every third of them a tombstone. It returns
// their positions in order.
func (c *replicaCase) fill(tenant, prefix string, n int) []coord.Position {
	c.t.Helper()
	done := make(responses, n)
	at := now()
	positions := make([]coord.Position, n)
	for i := range n {
		key := fmt.Sprintf("%s%04d", prefix, i)
		v := version(at+int64(i), "c1", key)
		if i%3 == 0 {
			v = deletion(at+int64(i), "c1")
		}
		positions[i] = coord.Position{Token: plainToken(tenant, key), Keyspace: tenant, Key: key}
		c.r.Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: tenant, Key: key,
			Token: positions[i].Token, Deadline: time.Now().Add(responseTimeout), Version: v, Caller: done,
		})
	}
	for range n {
		if call := <-done; call.Err != nil {
			c.t.Fatalf("apply: %v", call.Err)
		}
	}
	slices.SortFunc(positions, coord.Position.Compare)
	return positions
}

// scan returns all items of a listing by token, read in pages of limit.
func (c *replicaCase) scan(tenant, prefix string, limit int, skip ...string) []coord.Position {
	c.t.Helper()
	var positions []coord.Position
	req := coord.ListRequest{Span: ring.Everything(), Keyspace: tenant, Prefix: prefix, Limit: limit, Skip: skip}
	for {
		page, err := ask(c, req)
		if err != nil {
			c.t.Fatalf("scan: %v", err)
		}
		if len(page.Items) > limit {
			c.t.Fatalf("a page has %d items, at most %d were asked for", len(page.Items), limit)
		}
		for _, item := range page.Items {
			positions = append(positions, item.Position)
			if held := c.head(item.Position.Keyspace, item.Position.Key); !sameHead(held, item.Head) {
				c.t.Errorf("scan: key %q has %s, its head is %s", item.Position.Key, &item.Head, &held)
			}
		}
		if page.Next == nil {
			return positions
		}
		if req.After != nil && page.Next.Compare(*req.After) <= 0 {
			c.t.Fatalf("the next page would start at %+v, not after %+v", *page.Next, *req.After)
		}
		req.After = page.Next
	}
}

func (c *replicaCase) wantPositions(got, want []coord.Position) {
	c.t.Helper()
	if !slices.Equal(got, want) {
		c.t.Errorf("scan returned %d keys, want these %d in order:\n got %.300v\nwant %.300v",
			len(got), len(want), got, want)
	}
}

func scanOrder(c *replicaCase) {
	c.open()
	c.wantPositions(c.scan("t", "", 10), nil)
	want := c.fill("t", "key", 200)
	c.wantPositions(c.scan("t", "", coord.MaxScanPage), want)
}

func scanTenantAndPrefix(c *replicaCase) {
	c.open()
	red := c.fill("t", "red", 50)
	blue := c.fill("t", "blue", 50)
	other := c.fill("tt", "red", 50)
	c.wantPositions(c.scan("t", "red", 1000), red)
	c.wantPositions(c.scan("t", "blue", 7), blue)
	c.wantPositions(c.scan("tt", "", 1000), other)
	c.wantPositions(c.scan("t", "redder", 1000), nil)
	c.fill("t", "green", 600)
	c.wantPositions(c.scan("t", "", 7, "green", "b"), red)
	c.wantPositions(c.scan("t", "", 7, "green", "b", "r"), nil)
}

func scanCountsVisits(c *replicaCase) {
	c.open()
	c.fill("a", "listed", 10)
	c.fill("a", "other", 20)
	c.fill("b", "listed", 5)
	req := coord.ListRequest{Span: ring.Everything(), Keyspace: "a", Prefix: "listed", Limit: 100, ForClient: true}
	page, err := ask(c, req)
	if err != nil || len(page.Items) != 10 || page.Visited != 30 {
		c.t.Errorf("scan: listed %d and visited %d names, want 10 and 30: %v", len(page.Items), page.Visited, err)
	}
}

func scanPages(c *replicaCase) {
	c.open()
	want := c.fill("t", "key", 100)
	c.fill("other", "key", 100)
	for _, limit := range []int{1, 7, 100, 101} {
		c.wantPositions(c.scan("t", "", limit), want)
	}
}

func scanValues(c *replicaCase) {
	c.open()
	values := map[string]string{
		"empty": "",
		"short": strings.Repeat("s", coord.ShortValueBytes),
		"long":  strings.Repeat("l", coord.ShortValueBytes+1),
	}
	for key, value := range values {
		c.apply("t", key, version(now(), "c1", value))
	}
	for _, bytes := range []int{1 << 20, 0} {
		asked := bytes > 0
		page, err := ask(c, coord.ScanRequest{
			Span: ring.Everything(), Keyspace: "t", Limit: 10, ValueBytes: bytes,
		})
		if err != nil || len(page.Items) != len(values) {
			c.t.Fatalf("scan: %d items, error %v", len(page.Items), err)
		}
		for _, item := range page.Items {
			key := item.Position.Key
			want := ""
			if item.Valued {
				want = values[key]
			}
			if item.Valued != (asked && key != "long") || string(item.Value) != want {
				c.t.Errorf("values asked for: %t; key %s has %d bytes, valued: %t",
					asked, key, len(item.Value), item.Valued)
			}
		}
	}
	for _, key := range []string{"a", "b", "c"} {
		c.apply("u", key, version(now(), "c1", "value"))
	}
	page, err := ask(c, coord.ScanRequest{
		Span: ring.Everything(), Keyspace: "u", Limit: 10, ValueBytes: 10,
	})
	if err != nil || len(page.Items) != 2 || page.Next == nil {
		c.t.Errorf("a page for 10 bytes of values has %d items and continues at %v; error %v",
			len(page.Items), page.Next, err)
	}
}

func scanCancelled(c *replicaCase) {
	c.open()
	c.fill("t", "key", 1000)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	scan := coord.ScanRequest{Span: ring.Everything(), Keyspace: "t", Limit: 1000}
	page, err := coord.Ask(ctx, c.r, coord.Header{}, scan)
	if err == nil && len(page.Items) == 0 {
		c.t.Error("a cancelled scan returned an empty page and no error")
	}
}

func scanJournal(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "value")
	c.apply("t", "first", v)
	c.apply("other", "first", v)
	journal, err := ask(c, coord.JournalRequest{Span: ring.Everything(), Keyspace: "t", Limit: 100})
	checksum := uint32(coord.VersionChecksum("first", &v.Head))
	if err != nil || len(journal) != 1 || journal[0].Checksum != checksum {
		c.t.Fatalf("journal: %+v, error %v", journal, err)
	}

	c.apply("t", "second", v)
	page := c.scanned(coord.ScanRequest{Keyspace: "t", Tokens: []ring.Token{journal[0].Token}})
	if len(page.Items) != 1 || page.Items[0].Position.Key != "first" || page.ReadBytes == 0 {
		c.t.Errorf("scan of one token: %+v", page)
	}
}

// storedSince exports the keys of the keyspace "t" that were stored after a moment, from a snapshot of its own.
func (c *replicaCase) storedSince(since coord.Moment) coord.ScanPage {
	c.t.Helper()
	mark := c.snapshot(coord.SnapshotID(rand.Uint64()|1), coord.NodeMark{}, coord.LineageUnknown)
	page, err := ask(c, coord.SnapshotRequest{
		Snapshot: mark.Snapshot, Keyspace: "t", Since: since, Limit: 100,
	})
	if err != nil || page.Next != nil {
		c.t.Fatalf("export: %+v, error %v", page, err)
	}
	c.wantError("close", c.closeSnapshot(mark, false), nil)
	return page
}

func scanIncarnation(c *replicaCase) {
	c.open()
	scanned := c.scanned(coord.ScanRequest{}).At.Incarnation
	if got, err := ask(c, coord.IncarnationRequest{}); err != nil || got != scanned {
		c.t.Errorf("got incarnation %d and error %v, want %d", got, err, scanned)
	}
	if c.suite.Reopen == nil {
		return
	}
	c.r = c.suite.Reopen(c.t, c.r)
	if got, err := ask(c, coord.IncarnationRequest{}); err != nil || got == scanned {
		c.t.Errorf("after a restart: got incarnation %d and error %v, want a new one", got, err)
	}
}

// scanSince stores old versions late, because only the time of storing counts.
func scanSince(c *replicaCase) {
	c.open()
	at := now()
	for _, key := range []string{"same", "changed", "deleted"} {
		c.apply("t", key, version(at, "c1", "old"))
	}
	scan := func(since coord.Moment) (found map[string]bool, end coord.Moment) {
		c.t.Helper()
		page := c.storedSince(since)
		found = map[string]bool{}
		for _, item := range page.Items {
			found[item.Position.Key] = true
		}
		return found, page.At
	}
	want := func(what string, got, want map[string]bool) {
		c.t.Helper()
		if !maps.Equal(got, want) {
			c.t.Errorf("%s: changed keys are %v, want %v", what, got, want)
		}
	}
	found, since := scan(coord.Moment{})
	want("since ever", found, map[string]bool{"same": true, "changed": true, "deleted": true})
	found, _ = scan(since)
	want("at once", found, map[string]bool{})
	c.apply("t", "same", version(at, "c1", "old"))
	c.apply("t", "changed", version(at+1, "c1", "new"))
	c.apply("t", "deleted", deletion(at+1, "c1"))
	c.repair("late", version(1, "c1", "written long ago"))
	changes := map[string]bool{"changed": true, "deleted": true, "late": true}
	found, again := scan(since)
	want("after changes", found, changes)
	if !again.After(since) {
		c.t.Errorf("after changes the moment is %+v, want one after %+v", again, since)
	}
	if c.suite.Reopen == nil {
		return
	}
	c.r = c.suite.Reopen(c.t, c.r)
	found, _ = scan(since)
	want("after reopening", found, changes)
	found, since = scan(again)
	want("after reopening, since the changes", found, map[string]bool{})
	c.apply("t", "new", version(at, "c1", "v"))
	found, _ = scan(since)
	want("after a further write", found, map[string]bool{"new": true})
}
