package pebble

import (
	"fmt"
	"sync"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// slots is a closed loop: a finished call may be used again.
type slots chan *coord.Call

func (s slots) Done(c *coord.Call) { s <- c }

// benchmarkDo sends calls to a node with the given number of keys, 64 at a time.
func benchmarkDo(b *testing.B, opts NodeOptions, total int, prepare func(call *coord.Call, i int)) {
	opts.Dir = b.TempDir()
	opts.MemoryBytes = 512 * mib
	n := openTestNode(b, opts)
	keys := make([]string, total)
	tokens := make([]ring.Token, total)
	var loaded sync.WaitGroup
	for i := range keys {
		keys[i] = fmt.Sprintf("key-%06d", i)
		tokens[i] = plainToken("default", keys[i])
		loaded.Add(1)
		n.Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "default", Key: keys[i], Token: tokens[i],
			Version: testVersion(1, make([]byte, 100)), Caller: waitGroupCaller{&loaded},
		})
		if i%10_000 == 0 {
			loaded.Wait()
		}
	}
	loaded.Wait()
	const concurrent = 64
	free := make(slots, concurrent)
	for range concurrent {
		free <- new(coord.Call)
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		call := <-free
		if call.Err != nil {
			b.Fatal(call.Err)
		}
		k := i * 7919 % total
		*call = coord.Call{Keyspace: "default", Key: keys[k], Token: tokens[k], Caller: free}
		prepare(call, i)
		n.Do(call)
	}
	for range concurrent {
		<-free
	}
}

type waitGroupCaller struct{ *sync.WaitGroup }

func (w waitGroupCaller) Done(*coord.Call) { w.WaitGroup.Done() }

func BenchmarkApply(b *testing.B) {
	for _, keys := range []int{10_000, 500_000} {
		for _, size := range []int{100, 8 << 10} {
			b.Run(fmt.Sprintf("keys=%d/size=%d", keys, size), func(b *testing.B) {
				value := make([]byte, size)
				clock := coord.Clock{{ID: "c1", Counter: 1, Updated: 1}}
				benchmarkDo(b, NodeOptions{}, keys, func(call *coord.Call, i int) {
					call.Kind = coord.CallApply
					call.Intent = coord.IntentWrite
					call.Version = coord.Version{Head: coord.Head{
						Timestamp: int64(i + 2), Writer: coord.Writer{ID: "c1", Incarnation: 1}, Clock: clock,
					}, Value: value}
				})
			})
		}
	}
}

func BenchmarkRead(b *testing.B) {
	for _, keys := range []int{10_000, 500_000} {
		b.Run(fmt.Sprintf("keys=%d", keys), func(b *testing.B) {
			benchmarkDo(b, NodeOptions{}, keys, func(call *coord.Call, _ int) { call.Kind = coord.CallRead })
		})
	}
}
