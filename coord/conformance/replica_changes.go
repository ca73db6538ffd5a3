package conformance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// changesCases are about change logs.
var changesCases = []struct {
	name string
	run  func(*replicaCase)
}{
	{"what is stored is reported, in order, and once", changesReported},
	{"committed versions are not reported again", repairsNotReported},
	{"changes of other keyspaces are apart", changesApart},
	{"changes survive reopening", changesSurvive},
	{"a position from another log is rejected", strangePosition},
	{"a call waits for a change", changesAwaited},
	{"a filter leaves out other keys, and passes them", changesFiltered},
}

func (c *replicaCase) changes(keyspace string, after uint64, limit int) (coord.ChangesPage, error) {
	return ask(c, coord.ChangesRequest{Keyspace: keyspace, After: after, Limit: limit})
}

// end returns the end of a keyspace's log.
func (c *replicaCase) end(keyspace string) uint64 {
	c.t.Helper()
	page, err := c.changes(keyspace, 0, 1)
	if err != nil || page.Next == 0 || len(page.Changes) != 0 {
		c.t.Fatalf("the end of the log is %+v, error %v", page, err)
	}
	return page.Next
}

// reported checks the keys that have changed after a position, and returns the next one.
func (c *replicaCase) reported(keyspace string, after uint64, want ...string) uint64 {
	c.t.Helper()
	var got []string
	for {
		page, err := c.changes(keyspace, after, 2)
		if err != nil {
			c.t.Fatal(err)
		}
		for _, change := range page.Changes {
			got = append(got, change.Key)
		}
		after = page.Next
		if !page.More {
			break
		}
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("keys %q have changed, want %q", got, want)
	}
	return after
}

func changesReported(c *replicaCase) {
	c.open()
	at := now()
	c.apply("t", "before", version(at, "c1", "value"))
	from := c.end("t")
	c.reported("t", from)
	for i, key := range []string{"a", "b", "a", "c", "d"} {
		c.apply("t", key, version(at+int64(i), "c1", "value"))
	}
	c.apply("t", "a", version(at, "c1", "value")) // not stored, because it is older
	next := c.reported("t", from, "a", "b", "a", "c", "d")
	c.reported("t", next)
	page, err := c.changes("t", from, 1)
	want := (coord.Ballot{Timestamp: at, Writer: coord.Writer{ID: "c1", Incarnation: 1}})
	if err != nil || len(page.Changes) != 1 || page.Changes[0].Version.Timestamp != want.Timestamp ||
		page.Changes[0].Version.Writer.ID != "c1" {
		c.t.Errorf("got %+v, error %v, want %+v", page, err, want)
	}
}

func repairsNotReported(c *replicaCase) {
	c.open()
	from := c.end("t")
	at := now()
	for i, intent := range []coord.Intent{coord.IntentRepair, coord.IntentPropose, coord.IntentWrite} {
		if call := c.send(intent, fmt.Sprint(intent), version(at+int64(i), "c1", "value")); call.Err != nil {
			c.t.Fatal(call.Err)
		}
	}
	c.reported("t", from, fmt.Sprint(coord.IntentPropose), fmt.Sprint(coord.IntentWrite))
}

func changesApart(c *replicaCase) {
	c.open()
	t := c.end("t")
	u := c.end("tt")
	c.apply("t", "a", version(now(), "c1", "value"))
	c.apply("tt", "b", version(now(), "c1", "value"))
	c.apply("ttt", "c", version(now(), "c1", "value"))
	c.reported("t", t, "a")
	c.reported("tt", u, "b")
}

func changesSurvive(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	from := c.end("t")
	c.apply("t", "a", version(now(), "c1", "value"))
	middle := c.reported("t", from, "a")
	c.r = c.suite.Reopen(c.t, c.r)
	c.reported("t", middle)
	c.apply("t", "b", version(now(), "c1", "value"))
	c.reported("t", middle, "b")
	c.reported("t", from, "a", "b")
}

func strangePosition(c *replicaCase) {
	c.open()
	from := c.end("t")
	c.apply("t", "a", version(now(), "c1", "value"))
	next := c.reported("t", from, "a")
	for _, at := range []uint64{1, from - 1, next + 1} {
		if page, err := c.changes("t", at, 10); !errors.Is(err, coord.ErrChangesForgotten) {
			c.t.Errorf("after %d: %+v, error %v", at, page, err)
		}
	}
}

func changesAwaited(c *replicaCase) {
	c.open()
	from := c.end("t")
	type response struct {
		page coord.ChangesPage
		err  error
	}
	responses := make(chan response, 1)
	go func() {
		page, err := ask(c, coord.ChangesRequest{
			Keyspace: "t", After: from, Limit: 10, Wait: responseTimeout,
		})
		responses <- response{page, err}
	}()
	c.apply("t", "a", version(now(), "c1", "value"))
	select {
	case a := <-responses:
		if a.err != nil || len(a.page.Changes) != 1 {
			c.t.Errorf("got %+v, error %v", a.page, a.err)
		}
	case <-time.After(responseTimeout):
		c.t.Error("no response")
	}
	next := c.reported("t", from, "a")
	page, err := ask(c, coord.ChangesRequest{
		Keyspace: "t", After: next, Limit: 10, Wait: time.Millisecond,
	})
	if err != nil || len(page.Changes) != 0 {
		c.t.Errorf("after a wait: %+v, error %v", page, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	poll := coord.ChangesRequest{Keyspace: "t", After: next, Limit: 10, Wait: responseTimeout}
	_, err = coord.Ask(ctx, c.r, coord.Header{}, poll)
	if !errors.Is(err, coord.ErrReplicaUnavailable) {
		c.t.Errorf("with a context that has ended: error %v", err)
	}
}

func changesFiltered(c *replicaCase) {
	c.open()
	req := coord.ChangesRequest{Keyspace: "t", After: c.end("t"), Limit: 10, Filter: coord.KeyFilter{"b/", "d\xc3"}}
	for _, key := range []string{"a", "b", "b/1", "c", "dé", "e"} {
		c.apply("t", key, version(now(), "c1", "value"))
	}
	for _, wait := range []time.Duration{0, responseTimeout} {
		req.Wait = wait
		page, err := ask(c, req)
		if err != nil || len(page.Changes) != 2 || page.Changes[0].Key != "b/1" || page.Next != c.end("t") {
			c.t.Errorf("with a wait of %v: got %+v, error %v", wait, page, err)
		}
	}

	req.Filter = coord.KeyFilter{"b", "a"}
	if _, err := ask(c, req); err == nil {
		c.t.Error("an unsorted filter is accepted")
	}
}
