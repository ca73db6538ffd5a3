package conformance

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

func absentKey(c *replicaCase) {
	c.open()
	for range 2 { // the second response may come from a cache
		c.holds("t", "absent", coord.Version{})
	}
}

func applyReadHead(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "value")
	c.wantHeld(c.apply("t", "k", v), v)
	c.holds("t", "k", v)
}

func keepGreater(c *replicaCase) {
	c.open()
	at := now()
	lesser := version(at, "c1", "lesser")
	greater := version(at+1, "c1", "greater")
	c.wantHeld(c.apply("t", "up", lesser), lesser)
	c.wantHeld(c.apply("t", "up", greater), greater)
	c.holds("t", "up", greater)
	c.wantHeld(c.apply("t", "down", greater), greater)
	c.wantHeld(c.apply("t", "down", lesser), greater)
	c.holds("t", "down", greater)
}

func orderByWriter(c *replicaCase) {
	c.open()
	at := now()
	a := version(at, "a", "a")
	b := version(at, "b", "b")
	older := version(at, "b", "older incarnation")
	b.Writer.Incarnation = 2
	c.apply("t", "k", a)
	c.wantHeld(c.apply("t", "k", b), b)
	c.wantHeld(c.apply("t", "k", a), b)
	c.wantHeld(c.apply("t", "k", older), b)
	c.holds("t", "k", b)
}

func equalRepeat(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "value")
	for range 3 {
		c.wantHeld(c.apply("t", "k", v), v)
	}
	c.holds("t", "k", v)
}

func tombstone(c *replicaCase) {
	c.open()
	at := now()
	value := version(at, "c1", "value")
	gone := deletion(at+1, "c1")
	back := version(at+2, "c1", "back")
	c.apply("t", "k", value)
	c.wantHeld(c.apply("t", "k", gone), gone)
	c.holds("t", "k", gone)
	c.wantHeld(c.apply("t", "k", value), gone)
	c.holds("t", "k", gone)
	c.wantHeld(c.apply("t", "k", back), back)
	c.holds("t", "k", back)
	c.apply("t", "never written", gone)
	c.holds("t", "never written", gone)
}

func emptyValue(c *replicaCase) {
	c.open()
	v := version(now(), "c1", "")
	c.apply("t", "k", v)
	c.holds("t", "k", v)
	if got := c.read("t", "k"); !got.Live(time.Now()) {
		c.t.Errorf("got %s, want a live version", &got.Head)
	}
	if got := c.read("t", "other"); got.Exists() {
		c.t.Errorf("got %s, want none", &got.Head)
	}
}

func sizesInTurn(c *replicaCase) {
	c.open()
	at := now()
	for i, size := range []int{10, 4 << 10, 4<<10 + 1, 100_000, 50, 20_000, 300_000, 0} {
		v := version(at+int64(i), "c1", "")
		v.Value = noise(size)
		c.apply("t", "k", v)
		c.holds("t", "k", v)
	}
	large := version(at+100, "c1", "")
	large.Value = noise(100_000)
	c.apply("t", "k", large)
	gone := deletion(at+101, "c1")
	c.apply("t", "k", gone)
	c.holds("t", "k", gone)
	c.wantHeld(c.apply("t", "k", large), gone)
	c.holds("t", "k", gone)
}

// noise returns random bytes, which are always the same for the same size.
func noise(size int) []byte {
	b := make([]byte, size)
	source := rand.NewChaCha8([32]byte{byte(size), byte(size >> 8)})
	_, _ = source.Read(b)
	return b
}

func binaryContent(c *replicaCase) {
	c.open()
	every := make([]byte, 256)
	for i := range every {
		every[i] = byte(i)
	}
	for i, key := range []string{"\x01", "\xff\xff", "a:b", "ключ", string(every[1:])} {
		v := version(now(), "c1", string(every))
		c.apply("t\xfe", key, v)
		c.holds("t\xfe", key, v)
		if i > 0 {
			c.holds("t\xfe", key[1:], coord.Version{})
		}
	}
}

func greatValue(c *replicaCase) {
	c.open()
	key := string(bytes.Repeat([]byte("k"), keyname.MaxBytes))
	at := now()
	for i := range 3 {
		v := version(at+int64(i), "c1", "")
		v.Value = noise(10<<20 - i)
		c.apply("t", key, v)
		c.holds("t", key, v)
	}
}

func typeKept(c *replicaCase) {
	c.open()
	at := now()
	for i, t := range []coord.ValueType{
		coord.TypeHash, coord.TypeSet, coord.TypeString, coord.TypeSortedSet, coord.TypeList,
	} {
		v := version(at+int64(i), "c1", "value")
		v.Type = t
		c.apply("t", "k", v)
		c.holds("t", "k", v)
		if t == coord.TypeList && c.suite.Reopen != nil {
			c.r = c.suite.Reopen(c.t, c.r)
			c.holds("t", "k", v)
		}
	}
}

func fullClock(c *replicaCase) {
	c.open()
	v := version(now(), "c00", "value")
	for i := range coord.MaxClockEntries {
		v.Clock = v.Clock.With(fmt.Sprintf("c%02d", i), int64(i)<<40+1, v.Timestamp-int64(i))
	}
	c.apply("t", "k", v)
	c.holds("t", "k", v)
}

// If the replica does not own a version's memory, the caller may reuse it
// after the call.
func givenIsKept(c *replicaCase) {
	c.open()
	for _, size := range []int{1, 100, 4 << 10, 300 << 10} {
		key := fmt.Sprint("k", size)
		v := version(now(), "c1", strings.Repeat("v", size))
		want := version(0, "c1", strings.Repeat("v", size))
		want.Head = v.Head
		want.Clock = slices.Clone(v.Clock)
		c.apply("t", key, v)
		for i := range v.Value {
			v.Value[i] = 'x'
		}
		v.Clock[0] = coord.ClockEntry{ID: "other", Counter: 9, Updated: 9}
		c.holds("t", key, want)
	}
}

func responseIsOwned(c *replicaCase) {
	c.open()
	for i, size := range []int{100, 100_000} {
		key := fmt.Sprint("k", i)
		v := version(now(), "c1", "")
		v.Value = noise(size)
		c.apply("t", key, v)
		clear(c.read("t", key).Value)
		c.holds("t", key, v)
	}
}

func keysApart(c *replicaCase) {
	c.open()
	at := now()
	names := []struct{ tenant, key string }{
		{"t", "k"}, {"t", "kk"}, {"tt", "k"}, {"t", "tk"}, {"tk", "k"}, {"tt", "kk"}, {"k", "t"},
	}
	for i, n := range names {
		c.apply(n.tenant, n.key, version(at+int64(i), "c1", n.tenant+"/"+n.key))
	}
	for i, n := range names {
		c.holds(n.tenant, n.key, version(at+int64(i), "c1", n.tenant+"/"+n.key))
	}
}

func concurrentApplies(c *replicaCase) {
	c.open()
	const writers, writes = 16, 40
	at := now()
	done := make(responses, writers*writes)
	var group sync.WaitGroup
	for w := range writers {
		group.Go(func() {
			for i := range writes {
				v := version(at+int64(i*writers+w), fmt.Sprint("c", w), fmt.Sprint(i, "/", w))
				c.r.Do(&coord.Call{
					Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k",
					Token: plainToken("t", "k"), Deadline: time.Now().Add(responseTimeout), Version: v, Caller: done,
				})
			}
		})
	}
	group.Wait()
	for range writers * writes {
		call := <-done
		if call.Err != nil {
			c.t.Errorf("apply: %v", call.Err)
		} else if call.Held.Head.Compare(&call.Version.Head) < 0 {
			c.t.Errorf("applied %s, returned the lesser %s", &call.Version.Head, &call.Held.Head)
		}
	}
	const last = writers*writes - 1
	c.holds("t", "k", version(at+last, fmt.Sprint("c", writers-1), fmt.Sprint(writes-1, "/", writers-1)))
}

// readsNeverFall checks that no call returns a lesser version than an earlier
// response of any kind. Caches and snapshots must agree.
func readsNeverFall(c *replicaCase) {
	c.open()
	const keys, writes, readers = 3, 300, 4
	at := now()
	stop := make(chan struct{})
	var group sync.WaitGroup
	for r := range readers {
		group.Go(func() {
			done := make(responses, 1)
			var seen [keys]coord.Head
			for i := r; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				k := i % keys
				kind := coord.CallHead
				if i%2 == 0 {
					kind = coord.CallRead
				}
				key := fmt.Sprint("k", k)
				c.r.Do(&coord.Call{
					Kind: kind, Keyspace: "t", Key: key, Token: plainToken("t", key),
					Deadline: time.Now().Add(responseTimeout), Caller: done,
				})
				call := <-done
				if call.Err != nil {
					c.t.Errorf("%s: %v", kind, call.Err)
					return
				}
				if call.Held.Head.Compare(&seen[k]) < 0 {
					c.t.Errorf("%s shows %s after %s was seen", kind, &call.Held.Head, &seen[k])
					return
				}
				seen[k] = call.Held.Head
			}
		})
	}
	for i := range writes {
		key := fmt.Sprint("k", i%keys)
		v := version(at+int64(i), "c1", fmt.Sprint(i))
		c.wantHeld(c.apply("t", key, v), v)
		if got := c.head("t", key); !sameHead(got, v.Head) {
			c.t.Errorf("after an acknowledged write: got %s, want %s", &got, &v.Head)
		}
	}
	close(stop)
	group.Wait()
}

func longValueOmitted(c *replicaCase) {
	c.open()
	v := version(now(), "c1", strings.Repeat("v", 100_000))
	c.apply("t", "k", v)
	for most, omitted := range map[int]bool{coord.ShortValueBytes: true, len(v.Value): false} {
		call := c.do(&coord.Call{Kind: coord.CallRead, Keyspace: "t", Key: "k", MaxValue: most})
		got := len(call.Held.Value)
		if call.Err != nil || call.Held.Compare(&v.Head) != 0 || call.Omitted != omitted || (got == 0) != omitted {
			c.t.Errorf("limit %d: got %d bytes, omitted %t, error %v", most, got, call.Omitted, call.Err)
		}
	}
}
