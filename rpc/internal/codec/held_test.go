package codec

import (
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/mem"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Large messages are counted until gRPC frees or drops them.
func TestHolding(t *testing.T) {
	var held atomic.Int64
	c := Holding(func(n int) { held.Add(int64(n)) })
	encode := func(size int) mem.BufferSlice {
		t.Helper()
		data, err := c.Marshal(&coordinatorpb.ReadKeyValueResponse{Value: make([]byte, size)})
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	small := encode(100)
	if held.Load() != 0 {
		t.Errorf("%d bytes are held for a small message", held.Load())
	}
	small.Free()
	large := encode(1 << 20)
	if n := held.Load(); n != int64(large.Len()) {
		t.Errorf("%d bytes are held, want %d", n, large.Len())
	}
	// gRPC sends a message in parts.
	parts := large[0]
	parts.Ref()
	large.Free()
	if held.Load() == 0 {
		t.Error("it is not held any more, although a part of it is in use")
	}
	parts.Free()
	if n := held.Load(); n != 0 {
		t.Errorf("%d bytes are held after it was freed", n)
	}

	encode(1 << 20) // and drop it
	for end := time.Now().Add(10 * time.Second); held.Load() != 0; time.Sleep(time.Millisecond) {
		if runtime.GC(); time.Now().After(end) {
			t.Fatalf("%d bytes are held for a message that was dropped", held.Load())
		}
	}
}
