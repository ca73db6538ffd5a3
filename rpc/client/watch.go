package client

import (
	"context"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// watchSilence is how long a watch waits for an update before it connects again.
// Coordinators send one every 15 s.
const watchSilence = 45 * time.Second

// WatchRequest is a request for the changes of all keys that begin with Prefix.
type WatchRequest struct {
	Prefix  string
	Values  bool   // include the values of changed keys
	FromNow bool   // without a token: leave out the existing keys
	Token   string // of an earlier update, to continue after it; empty: begin with all existing keys
	Tenant  string // empty: Options.Tenant
}

// WatchUpdate is the next part of a watch. There is one without changes at least every 15 s. It means
// that everything was sent that was committed more than ten seconds before.
type WatchUpdate struct {
	Changes []Change
	// Resync is set while all existing keys are being sent: at the beginning, and when
	// changes may have been missed. When the first update without it arrives, keys that were
	// not among them no longer exist.
	Resync bool
	// Reset is set in the first update of a resync. The keys that count begin with this
	// update, even if the resync before it was not complete.
	Reset bool
	// Token continues the watch after this update, at any coordinator, for at least an hour
	// unless very many keys change. It is empty while Resync is set.
	Token string
}

// Change is the newest state of a key.
type Change struct {
	Key       string
	Value     []byte // nil if the key was deleted or has expired, or values were not requested
	Type      string // as in ReadResult
	Omitted   bool   // the value is too large for an update: read it
	Deleted   bool
	Version   string    // empty if the key was never written, or deleted long ago
	UpdatedAt time.Time // with millisecond precision; zero if there is no version
	ExpiresAt time.Time // likewise; zero: never. The expiry itself is not reported
}

// Watch returns the newest state of each key that changes, usually within a second. Each change is
// returned at least once. States of a key are in order, but some may be missing between two others.
//
// If the connection breaks, the watch continues at any coordinator without missing a change. It ends
// with an error, which comes last, when ctx ends, if the first update does not arrive within
// Options.Timeout, or if a coordinator rejects it, for example because the tenant was deleted.
func (c *Client) Watch(ctx context.Context, req WatchRequest) iter.Seq2[WatchUpdate, error] {
	return func(yield func(WatchUpdate, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(c.ctx, cancel)()
		w := watchCall{request: &coordinatorpb.WatchKeysRequest{
			TenantId: either(req.Tenant, c.opts.Tenant), Prefix: req.Prefix, IncludeValues: req.Values, FromNow: req.FromNow, ResumeToken: req.Token,
		}}
		redial := stream.NewRedial(reopenMin, reopenMax)
		for begun := false; ; {
			call := c.take(coordinatorpb.PipelineOperation_KIND_READ, w.request.TenantId, "", "")
			call.unary = &w
			err := c.do(ctx, call)
			c.release(call)
			opened := time.Now()
			if err == nil {
				begun = true
				broken := w.receive(ctx, yield)
				if broken == nil {
					return
				}
				err = callError(broken, false)
			}
			switch {
			case c.ctx.Err() != nil:
				err = closed(false, true)
			case ctx.Err() != nil:
				err = timedOut(false, true, ctx.Err())
			case begun && err.passing():
				redial.Pause(ctx, time.Since(opened))
				continue
			}
			yield(WatchUpdate{}, err)
			return
		}
	}
}

// passing reports whether a watch survives an error: another connection may work.
func (e *Error) passing() bool {
	switch e.Code {
	case codes.DeadlineExceeded:
		return true
	case codes.Canceled, codes.Internal, codes.Unknown:
		return e.Reason == "" // it is not from the coordinator
	}
	return e.temporary()
}

// watchCall is a request to watch keys. After it was sent, it has a stream and the first message.
type watchCall struct {
	request *coordinatorpb.WatchKeysRequest // continues after the last message
	stream  grpc.ServerStreamingClient[coordinatorpb.WatchKeysResponse]
	first   *coordinatorpb.WatchKeysResponse
	end     context.CancelFunc // of the stream
}

func (w *watchCall) send(ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, _ *call, options []grpc.CallOption) (err error) {
	// The stream continues after ctx, which only limits the time until the first message.
	streaming, end := context.WithCancel(context.WithoutCancel(ctx))
	late := context.AfterFunc(ctx, end)
	if w.stream, err = stub.WatchKeys(streaming, w.request, options...); err == nil {
		w.first, err = w.stream.Recv()
	}
	if !late() {
		err = status.FromContextError(ctx.Err()).Err()
	}
	if err != nil {
		end()
	}
	w.end = end
	return err
}

// receive passes the messages of the stream to yield. It returns nil if yield has had enough.
func (w *watchCall) receive(ctx context.Context, yield func(WatchUpdate, error) bool) error {
	defer w.end()
	defer context.AfterFunc(ctx, w.end)()
	silence := time.AfterFunc(watchSilence, w.end)
	defer silence.Stop()
	var update WatchUpdate
	m := w.first
	w.first = nil
	for {
		update = WatchUpdate{
			Changes: changesOf(m, w.request.IncludeValues), Token: clone(m.ResumeToken),
			Resync: m.Resync, Reset: m.Resync && !update.Resync,
		}
		// Without a token, an interrupted resync begins again.
		w.request.ResumeToken, w.request.FromNow = update.Token, false
		silence.Stop() // yield may take long
		if !yield(update, nil) {
			return nil
		}
		silence.Reset(watchSilence)
		var err error
		if m, err = w.stream.Recv(); err != nil {
			return err
		}
	}
}

// changesOf copies the changes, so that a caller who keeps one does not keep the whole message.
func changesOf(m *coordinatorpb.WatchKeysResponse, values bool) []Change {
	changes := make([]Change, len(m.Changes))
	for i, k := range m.Changes {
		c := Change{Key: clone(k.Key), Type: clone(k.Type), Omitted: k.ValueOmitted, Deleted: k.Deleted, Version: clone(k.Version), ExpiresAt: expiry(k.ExpiresAtMs)}
		if values && !k.Deleted && !k.ValueOmitted {
			c.Value = append([]byte{}, k.Value...)
		}
		if k.UpdatedAt != 0 {
			c.UpdatedAt = time.UnixMilli(k.UpdatedAt)
		}
		changes[i] = c
	}
	return changes
}
