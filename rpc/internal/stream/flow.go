// Package stream contains what the gRPC services for clients and for storage
// nodes share: the flow of batched operations on a stream, limits of messages
// and connections, and settings of the servers.
package stream

import (
	"context"
	"runtime"
	"sync"
	"time"
)

const (
	// BatchBytes and BatchOperations bound the batches that are sent, so that the first operation does not wait long
	// for the last operation. A batch may always contain one operation of any size.
	BatchBytes      = 256 << 10
	BatchOperations = 1024
	// OperationBytes is the overhead that memory limits count for each operation, in addition to the operation's value.
	OperationBytes = 256
	// AliasBytes is the size above which a received value is not copied out of the receive buffer. Smaller values are
	// copied, because a small value would keep a much larger buffer in memory.
	AliasBytes = 1 << 20
)

// Flow is the serving side of a stream of operations. A Flow bounds the number and the bytes of operations in flight,
// from receipt until the reply is sent. At a bound the stream is not read, so the sender's queue fills. Replies are
// sent in the order in which operations finish. A batch of replies forms while the previous batch is being sent.
//
// T is an operation. One goroutine, the receiver, receives operations (Admit, Hold, Release). Any goroutine finishes
// operations (Finish), and one goroutine sends replies (Serve).
type Flow[T any] struct {
	maxInFlight int
	maxBytes    int

	mu       sync.Mutex
	room     sync.Cond     // room wakes Admit when the stream's limits allow more operations, or the stream is closed.
	finished []finished[T] // finished holds the replies that wait to be sent.
	items    []T           // items is the buffer for the batch of replies that Release sends.
	inFlight int
	bytes    int  // bytes is the memory of the operations in flight.
	sending  bool // sending is set while a goroutine sends replies, and so needs no wake-up for further replies.
	held     bool // held is set while replies are kept back to form a batch (see Hold).
	direct   bool // direct is set while Release is sending replies, so Serve must not send.
	ending   bool // ending is set while the stream shuts down, and waits for the operations in flight.
	closed   bool // closed is set once the stream accepts no more operations.
	ended    bool // ended is set once the stream sends no more replies.

	wake Signal // wake tells the goroutine that sends replies (Serve) to check for work.
}

type finished[T any] struct {
	item  T
	bytes int
}

// Init sets the limits, and must be called before all other methods.
func (f *Flow[T]) Init(maxInFlight, maxBytes int) {
	f.maxInFlight = maxInFlight
	f.maxBytes = maxBytes
	f.wake = make(Signal, 1)
	f.room.L = &f.mu
}

// Admit waits until the stream is below its limits, and then counts n more operations in flight, whose total size is
// bytes. The result is false if the stream accepts no more operations.
func (f *Flow[T]) Admit(n, bytes int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for !f.closed && f.inFlight > 0 && (f.inFlight+n > f.maxInFlight || f.bytes >= f.maxBytes) {
		f.room.Wait()
	}
	if f.closed {
		return false
	}
	f.inFlight += n
	f.bytes += bytes
	return true
}

// Finish queues the reply to an operation that was admitted with requestBytes. The reply holds replyBytes. If too many
// bytes are waiting already, reject must replace the reply by a reply of at most OperationBytes. With a nil reject, the
// reply is kept in any case. Finish returns false if the stream has ended, and the item then stays with the caller.
func (f *Flow[T]) Finish(item T, requestBytes, replyBytes int, reject func(T)) bool {
	f.mu.Lock()
	f.bytes -= requestBytes
	if f.ended {
		f.inFlight--
		f.mu.Unlock()
		return false
	}
	// Reads that started below the stream's memory limit may together find values that exceed the limit.
	// Replies beyond twice the limit are rejected.
	if reject != nil && replyBytes > OperationBytes && f.inFlight > 1 && f.bytes+replyBytes > 2*f.maxBytes {
		reject(item)
		replyBytes = OperationBytes
	}
	f.bytes += replyBytes
	f.finished = append(f.finished, finished[T]{item, replyBytes})
	wake := !f.sending && !f.held
	f.sending = f.sending || wake
	f.mu.Unlock()
	if wake {
		f.wake.Notify()
	}
	return true
}

// Hold keeps replies back until Release, so that operations which finish at once share a batch.
// Only the goroutine that receives operations calls Hold and Release.
func (f *Flow[T]) Hold() {
	f.mu.Lock()
	f.held = true
	f.mu.Unlock()
}

// Release sends the replies that Hold has kept back. Unless Serve is already sending, the calling goroutine sends
// the replies itself, which avoids a switch to another goroutine.
func (f *Flow[T]) Release(send func([]T) error) error {
	f.mu.Lock()
	f.held = false
	f.room.Signal()
	if f.sending || f.ended || len(f.finished) == 0 {
		f.mu.Unlock()
		return nil
	}
	items, bytes := f.take(f.items[:0])
	f.sending = true
	f.direct = true
	f.mu.Unlock()

	err := send(items)

	f.mu.Lock()
	f.inFlight -= len(items)
	f.bytes -= bytes
	f.direct = false
	f.sending = len(f.finished) > 0
	wake := f.sending || f.ending
	f.mu.Unlock()
	clear(items)
	f.items = items
	if wake {
		f.wake.Notify()
	}
	return err
}

// Endings are the events that make Serve return after all operations in flight have completed.
type Endings struct {
	// Received delivers the result of the goroutine that receives operations. Serve returns that result.
	Received <-chan error
	// Stopping is closed when the server shuts down. Operations that still arrive get a
	// response, and Serve returns Stopped.
	Stopping <-chan struct{}
	Stopped  error
	// When the timer channel Expired fires, the stream accepts no more operations, and Serve returns nil.
	// Expired may be nil.
	Expired <-chan time.Time
}

// Serve sends replies until the stream breaks (ctx ends, or send fails), or until one of the channels in end has
// fired and no operation is in flight.
func (f *Flow[T]) Serve(ctx context.Context, end Endings, send func([]T) error) error {
	ending := false
	result := error(nil)
	var items []T
	for {
		select {
		case <-f.wake:
		case err := <-end.Received:
			ending = true
			result = err
			end.Received = nil
		case <-end.Stopping:
			ending = true
			result = end.Stopped
			end.Stopping = nil
		case <-end.Expired:
			f.Close()
			ending = true
		case <-ctx.Done():
			return ctx.Err()
		}
		for {
			// Yield the CPU before sending, so that other goroutines can add their replies to the same message.
			runtime.Gosched()
			var bytes int
			var over bool
			items, bytes, over = f.gather(items[:0], ending)
			if len(items) == 0 {
				if over {
					return result
				}
				break
			}
			n := len(items)
			err := send(items)
			clear(items)
			f.sent(n, bytes)
			if err != nil {
				return err
			}
		}
	}
}

// gather appends the oldest unsent replies to items, and returns their size. over reports whether the stream is closed
// and has nothing left to send. If ending is set, the stream closes once all operations in flight have finished.
func (f *Flow[T]) gather(items []T, ending bool) (_ []T, bytes int, over bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ending = ending
	if f.direct {
		return items, 0, false // Release is sending replies itself, and wakes Serve afterwards.
	}
	if ending && f.inFlight == len(f.finished) {
		f.closed = true
		f.room.Signal()
	}
	items, bytes = f.take(items)
	f.sending = len(items) > 0
	return items, bytes, f.closed && f.inFlight == 0
}

// take appends the oldest replies to items, up to the limits of a batch. The caller holds mu.
func (f *Flow[T]) take(items []T) (_ []T, bytes int) {
	n := 0
	for n < len(f.finished) && n < BatchOperations && (n == 0 || bytes+f.finished[n].bytes <= BatchBytes) {
		items = append(items, f.finished[n].item)
		bytes += f.finished[n].bytes
		n++
	}
	rest := copy(f.finished, f.finished[n:])
	clear(f.finished[rest:])
	f.finished = f.finished[:rest]
	return items, bytes
}

func (f *Flow[T]) sent(n, bytes int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inFlight -= n
	f.bytes -= bytes
	f.room.Signal()
}

// Close makes Admit return false from now on.
func (f *Flow[T]) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	f.room.Signal()
}

// End marks the stream as gone, and returns the operations whose replies were not sent. End waits while the
// receiving goroutine is starting a batch (from Hold to Release), so no operation starts after End has returned.
func (f *Flow[T]) End() []T {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	for f.held {
		f.room.Wait()
	}
	f.ended = true
	var unsent []T
	for _, reply := range f.finished {
		unsent = append(unsent, reply.item)
	}
	f.finished = nil
	f.inFlight -= len(unsent)
	f.room.Signal()
	return unsent
}

// InFlight returns the number and the bytes of the operations in flight.
func (f *Flow[T]) InFlight() (operations, bytes int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.inFlight, f.bytes
}
