package conformance

import (
	"reflect"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// expiredAgo returns a version that was written a day ago.
func expiredAgo(ago time.Duration, size int) coord.Version {
	v := version(now()-int64(24*time.Hour), "c1", "")
	v.Expires = now() - int64(ago)
	v.Value = noise(size)
	return v
}

func stripped(v coord.Version) coord.Version {
	v.Stripped = true
	v.Value = nil
	return v
}

func (c *replicaCase) scanned(req coord.ScanRequest) coord.ScanPage {
	c.t.Helper()
	req.Span = ring.Everything()
	req.Limit = 100
	page, err := ask(c, req)
	if err != nil {
		c.t.Fatal(err)
	}
	return page
}

func stripExpired(c *replicaCase) {
	c.open()
	short := expiredAgo(time.Hour, 10)
	long := expiredAgo(time.Hour, 100_000)
	recent := expiredAgo(time.Second, 10)
	live := expiredAgo(-time.Hour, 10)
	for key, v := range map[string]coord.Version{"short": short, "long": long, "recent": recent, "live": live} {
		c.apply("t", key, v)
	}
	checksums := func() []coord.SpanChecksums {
		all, err := ask(c, coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}})
		if err != nil {
			c.t.Fatal(err)
		}
		return all
	}
	strip := func(before time.Duration) {
		if r, err := ask(c, coord.StripRequest{Before: now() + int64(before)}); r.More || err != nil {
			c.t.Fatalf("strip: more %t, error %v", r.More, err)
		}
	}
	whole := checksums()
	at := c.scanned(coord.ScanRequest{}).At
	strip(-time.Minute)
	c.holds("t", "short", stripped(short))
	c.holds("t", "long", stripped(long))
	c.holds("t", "recent", recent)
	strip(2 * time.Hour) // the caller's clock is fast
	c.holds("t", "recent", stripped(recent))
	c.holds("t", "live", live)
	if got := checksums(); !reflect.DeepEqual(got, whole) {
		c.t.Errorf("checksums %v, before %v", got, whole)
	}
	if changed := c.storedSince(at).Items; len(changed) > 0 {
		c.t.Errorf("stripped versions count as stored anew: %v", changed)
	}
}

func strippedKeepsWhole(c *replicaCase) {
	c.open()
	v := expiredAgo(time.Hour, 100_000)
	c.apply("t", "k", v)
	repair := func(with coord.Version) {
		c.t.Helper()
		err := c.do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: "k", Version: stripped(with),
		}).Err
		if err != nil {
			c.t.Fatal(err)
		}
	}
	repair(v)
	c.holds("t", "k", v)

	again := v
	again.History = v.Repeated()
	again.Timestamp = now()
	repair(again)
	c.holds("t", "k", again)

	c.apply("t", "older", version(v.Timestamp-1, "c1", "older"))
	c.repair("older", stripped(v))
	c.holds("t", "older", stripped(v))
}

func scanLeases(c *replicaCase) {
	c.open()
	at := now()
	for name, ttl := range map[string]time.Duration{"held": time.Hour, "ended": 0} {
		lease, _ := coord.AcquireLease("holder", "", ttl)(coord.State{}, time.Now())
		c.apply("t", coord.LeaseKey(name), version(at, "c1", string(lease.Value)))
	}
	c.apply("t", "gone", deletion(at, "c1"))
	c.apply("t", "later", version(at, "c1", "the node's clock has moved on"))
	page, err := ask(c, coord.ListRequest{
		Keyspace: "t", Span: ring.Everything(), Prefix: coord.LeaseKey("held"), Limit: 100,
	})
	c.wantError("list", err, nil)
	items := page.Items
	if len(items) != 1 || items[0].Lease == nil {
		c.t.Fatalf("got %v, want a lease", items)
	}
	if l := items[0].Lease; l.Holder != "holder" || l.Token != at || l.Left <= 0 || l.Left > time.Hour {
		c.t.Errorf("got lease %+v", l)
	}
	page, err = ask(c, coord.GarbageRequest{
		Span: ring.Everything(), DeadFor: time.Hour, Limit: 100,
	})
	c.wantError("find garbage", err, nil)
	if len(page.Items) != 1 || page.Items[0].Position.Key != coord.LeaseKey("ended") || page.Items[0].Dead <= 0 ||
		page.OldestUnlisted <= 0 {
		c.t.Errorf("got %+v, want the ended lease, and the age of the tombstone", page)
	}
}
