package conformance

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func describeBytes(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "")
	v.Value = noise(1 << 20)
	c.apply("t", "large", v)
	for deadline := time.Now().Add(responseTimeout); ; time.Sleep(10 * time.Millisecond) {
		got := c.describe().Bytes
		if got >= 1<<20 && got < 2<<20 {
			break
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("with a value of 1 MiB: %d bytes are estimated", got)
		}
	}
	c.drop("t", "large", v.Head)
	if got := c.describe().Bytes; got >= 1<<20 {
		c.t.Errorf("after the drop: %d bytes are estimated", got)
	}
}

func (c *replicaCase) advance(known, least, want uint64) {
	c.t.Helper()
	got, err := ask(c, coord.RaiseGenerationRequest{Known: known, AtLeast: least})
	if err != nil || got != want {
		c.t.Fatalf("got generation %d, error %v, want %d", got, err, want)
	}
	if d := c.describe(); d.Generation != want {
		c.t.Fatalf("the replica describes generation %d, want %d", d.Generation, want)
	}
}

func generationRises(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	c.advance(0, 0, 1)
	c.advance(1, 0, 1)
	at := now()
	c.apply("t", "k", version(at, "c1", "v"))
	c.advance(1, 0, 2)
	c.advance(2, 0, 2)
	call := c.do(&coord.Call{Kind: coord.CallDrop, Keyspace: "t", Key: "k", Version: version(at, "c1", "")})
	if call.Err != nil {
		c.t.Fatal(call.Err)
	}
	c.advance(2, 0, 3)
	c.advance(3, 7, 7)
	c.r = c.suite.Reopen(c.t, c.r)
	if d := c.describe(); d.Generation != 7 {
		c.t.Errorf("after reopening: generation %d, want 7", d.Generation)
	}
	c.advance(7, 0, 8) // what happened before is unknown
}

func olderDisk(c *replicaCase) {
	c.open()
	c.apply("t", "k", version(now(), "c1", "v"))
	c.advance(0, 3, 3)
	for _, known := range []uint64{0, 2, 3} {
		for _, call := range callsAt(0) {
			call.Generation = known
			c.do(call)
			if call.Err != nil {
				c.t.Errorf("%s with known generation %d: %v", call.Kind, known, call.Err)
			}
		}
	}
	for _, call := range callsAt(1) {
		call.Generation = 4
		c.rejected(c.do(call))
		c.holds("t", call.Key, coord.Version{})
	}
	if d := c.describe(); d.Epoch != 0 {
		c.t.Errorf("a rejected call has raised the epoch to %d", d.Epoch)
	}
	_, err := askWith(c, coord.Header{Generation: 4}, coord.ScanRequest{Span: ring.Everything(), Limit: 1})
	if err == nil {
		c.t.Error("a scan got a response")
	}
	raise := coord.LowWaterMarksRequest{Raise: []coord.LowWaterMark{{Range: 1, Timestamp: 1}}}
	_, err = askWith(c, coord.Header{Generation: 4}, raise)
	if err == nil {
		c.t.Error("a low-water mark was raised")
	}
	if _, err := ask(c, coord.RaiseGenerationRequest{Known: 4, AtLeast: 9}); err == nil {
		c.t.Error("the generation was raised")
	}
	c.advance(3, 9, 9)
}

func clearOlder(c *replicaCase) {
	if c.suite.Reopen == nil {
		c.t.Fatal("the suite needs Reopen")
	}
	c.open()
	at := now()
	held := []string{"k1", "k2"}
	for _, key := range held {
		c.apply("t", key, version(at, "c1", "v"))
	}
	c.lowWaterMarks([]coord.LowWaterMark{{Range: 5, Timestamp: 5}}, coord.LowWaterMark{Range: 5, Timestamp: 5})
	c.adopt(4, "four")
	c.advance(0, 3, 3)
	before := c.describe()
	clear := func(below uint64, want bool) {
		c.t.Helper()
		if cleared, err := ask(c, coord.ClearRequest{Below: below, UUID: "fresh"}); err != nil || cleared != want {
			c.t.Fatalf("clear below generation %d: got %t, error %v, want %t", below, cleared, err, want)
		}
	}
	clear(3, false)
	if d := c.describe(); d.UUID != before.UUID || d.Keys != before.Keys {
		c.t.Errorf("after a rejected clear: got %+v, want %+v", d, before)
	}
	empty := func() {
		c.t.Helper()
		for _, key := range held {
			c.holds("t", key, coord.Version{})
		}
		if d := c.describe(); d.UUID != "fresh" || d.Keys != 0 || d.Generation != 0 {
			c.t.Errorf("after a clear: got %+v", d)
		}
		c.wantTopology(4, "four")
		c.lowWaterMarks(nil)
		checksums, err := ask(c, coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}})
		if err != nil || len(checksums) != 1 || len(checksums[0]) != 0 {
			c.t.Errorf("after a clear: got checksums %v, error %v", checksums, err)
		}
	}
	clear(4, true)
	empty()
	clear(0, true) // it has this UUID already
	c.r = c.suite.Reopen(c.t, c.r)
	empty()
	c.apply("t", "k1", version(at-1, "c1", "older"))
	c.holds("t", "k1", version(at-1, "c1", "older"))
}
