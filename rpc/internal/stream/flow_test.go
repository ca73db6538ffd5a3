package stream

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

var errStopped = errors.New("stopped")

// Replies that the receiver sends itself are never sent at the same time as
// others. Those that finish meanwhile are sent after them, also at the end of the
// stream.
func TestReceiverSendsRepliesThatAreKnownAtOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var f Flow[int]
		f.Init(100, 1<<20)
		var sent [][]int
		sending := make(chan struct{})
		proceed := make(chan struct{})
		send := func(items []int) error {
			sent = append(sent, append([]int(nil), items...)) // the race detector sees two at once
			if len(sent) == 1 {
				close(sending)
				<-proceed
			}
			return nil
		}
		read := make(chan error, 1)
		served := make(chan error, 1)
		go func() { served <- f.Serve(context.Background(), Endings{Received: read}, send) }()

		f.Admit(3, 3)
		go func() {
			f.Hold()
			f.Finish(1, 1, 1, nil)
			f.Finish(2, 1, 1, nil)
			err := f.Release(send)
			read <- err
		}()
		<-sending
		f.Finish(3, 1, 1, nil) // by another goroutine, while the receiver is sending
		synctest.Wait()
		if len(sent) != 1 {
			t.Fatalf("sent %v while the receiver is sending", sent)
		}
		close(proceed)
		if err := <-served; err != nil {
			t.Fatal(err)
		}
		if len(sent) != 2 || len(sent[0]) != 2 || len(sent[1]) != 1 || sent[1][0] != 3 {
			t.Errorf("sent %v, want the first two together, then the third", sent)
		}
		if f.inFlight != 0 || f.bytes != 0 {
			t.Errorf("%d operations and %d bytes are still counted", f.inFlight, f.bytes)
		}
	})
}

// A stream that ends while the receiver is sending ends after that.
func TestServeWaitsForTheReceiver(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var f Flow[int]
		f.Init(100, 1<<20)
		sending := make(chan struct{})
		proceed := make(chan struct{})
		stopping := make(chan struct{})
		served := make(chan error, 1)
		sent := 0
		send := func([]int) error {
			sent++
			if sent == 1 {
				close(sending)
				<-proceed
			}
			return nil
		}
		go func() {
			served <- f.Serve(context.Background(), Endings{Stopping: stopping, Stopped: errStopped}, send)
		}()
		f.Admit(2, 2)
		f.Hold()
		f.Finish(1, 1, 1, nil)
		go f.Release(send)
		<-sending
		close(stopping)
		synctest.Wait()
		f.Finish(2, 1, 1, nil)
		synctest.Wait()
		if sent != 1 {
			t.Error("Serve sends while the receiver does")
		}
		select {
		case err := <-served:
			t.Fatalf("ended with %v while the receiver is sending", err)
		default:
		}
		close(proceed)
		if err := <-served; err != errStopped {
			t.Errorf("ended with %v, want %v", err, errStopped)
		}
		if sent != 2 {
			t.Errorf("sent %d times, want the reply of the receiver and the one after it", sent)
		}
	})
}

// The receiver starts no operation after the end of the stream.
func TestEndWaitsForOperationsThatAreBeingStarted(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var f Flow[int]
		f.Init(100, 1<<20)
		f.Admit(1, 1)
		f.Hold()
		ended := make(chan []int)
		go func() { ended <- f.End() }()
		synctest.Wait()
		select {
		case <-ended:
			t.Fatal("the stream ended while operations were being started")
		default:
		}
		f.Finish(1, 1, 1, nil)
		if err := f.Release(func([]int) error { return errStopped }); err != errStopped {
			t.Errorf("got %v", err)
		}
		<-ended
		if f.Admit(1, 1) {
			t.Error("an operation was admitted after the end")
		}
		if n, bytes := f.InFlight(); n != 0 || bytes != 0 {
			t.Errorf("%d operations and %d bytes are still counted", n, bytes)
		}
	})
}
