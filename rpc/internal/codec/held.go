package codec

import (
	"runtime"
	"sync/atomic"

	"google.golang.org/grpc/mem"
)

// heldAbove is the size in bytes above which messages are counted until they are
// sent. gRPC keeps them for as long as the client does not read.
const heldAbove = 64 << 10

// Holding returns a codec that counts large messages which are not sent yet. It calls
// hold with the size of each, and again with the negative size when gRPC has released
// the message. Hold must be safe for concurrent use.
func Holding(hold func(bytes int)) Codec {
	c := New()
	c.hold = hold
	return c
}

// held counts an encoded message.
func (c Codec) held(data mem.BufferSlice) mem.BufferSlice {
	if c.hold == nil || len(data) != 1 || data.Len() <= heldAbove {
		return data
	}
	raw := data[0].ReadOnlyData()
	h := &heldBuffer{buffer: data[0], size: len(raw), hold: c.hold}
	c.hold(h.size)
	whole := &raw
	// If a connection breaks, gRPC drops buffers without freeing them.
	h.dropped = runtime.AddCleanup(whole, (*heldBuffer).release, h)
	return mem.BufferSlice{mem.NewBuffer(whole, h)}
}

// heldBuffer is the buffer of a message that is counted. It is a pool for gRPC, because
// gRPC returns a buffer to its pool when the message was sent.
type heldBuffer struct {
	buffer   mem.Buffer
	size     int
	hold     func(int)
	released atomic.Bool
	dropped  runtime.Cleanup
}

func (h *heldBuffer) release() {
	if !h.released.Swap(true) {
		h.hold(-h.size)
	}
}

// Get completes mem.BufferPool. It is never called.
func (h *heldBuffer) Get(length int) *[]byte { return mem.DefaultBufferPool().Get(length) }

// Put is called when the message was sent.
func (h *heldBuffer) Put(*[]byte) {
	h.dropped.Stop()
	h.release()
	h.buffer.Free()
}
