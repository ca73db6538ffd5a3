package http

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admission"
)

type watchInput struct {
	Request
	Tenant        string `path:"tenant"`
	Prefix        string `query:"prefix"`
	IncludeValues bool   `query:"include_values"`
	FromNow       bool   `query:"from_now" doc:"without Last-Event-ID: leave out the existing keys"`
	LastEventID   string `header:"Last-Event-ID" doc:"the id of the last event that was received: the watch continues after it"`
}

// watchKeysResponse is the data of an event: the message of the gRPC API, whose token is the
// id of the event.
type watchKeysResponse struct {
	Changes []keyChange `json:"changes"`
	Resync  bool        `json:"resync" doc:"All existing keys are being sent. When the first event without it arrives, keys that were not among them no longer exist."`
}

type keyChange struct {
	Key          string `json:"key"`
	Value        []byte `json:"value" doc:"with include_values"`
	Version      string `json:"version"`
	Deleted      bool   `json:"deleted"`
	UpdatedAt    int64  `json:"updated_at" doc:"in milliseconds since 1970"`
	ValueOmitted bool   `json:"value_omitted" doc:"the value is too large for an event: get it"`
	ExpiresAt    int64  `json:"expires_at_ms" doc:"in milliseconds since 1970; 0: never. The expiry itself is not sent."`
	Type         string `json:"type,omitempty" doc:"hash, set, zset or list; absent for a string. The value of a collection is its members as JSON."`
}

func (s *service) watches(api huma.API) {
	watch := route("watch-keys", http.MethodGet, "/v1/tenants/{tenant}/watch", "Watch keys", 0)
	watch.Description = "Sends the newest state of each key that changes, at least once and in the order of its changes. " +
		"An event without data has only a new id: nothing has changed for a while."
	watch.Responses = map[string]*huma.Response{"200": {Content: map[string]*huma.MediaType{
		"text/event-stream": {Schema: api.OpenAPI().Components.Schemas.Schema(reflect.TypeFor[watchKeysResponse](), true, "")},
	}}}
	huma.Register(api, watch, func(_ context.Context, in *watchInput) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			r, w := humago.Unwrap(ctx)
			s.watch(w, r, in)
		}}, nil
	})
}

func (s *service) watch(w http.ResponseWriter, r *http.Request, in *watchInput) {
	stream := &eventStream{w: w, control: http.NewResponseController(w), timeout: s.eventTimeout, draining: s.gate.Traffic.Draining()}
	defer stream.hurry()()
	listing := in.LastEventID == "" // the existing keys are being sent
	err := s.serveCall(r.Context(), &in.Request, entry.WatchKeys.Name, about{tenant: in.Tenant}, func(ctx context.Context, call *entry.Call) error {
		defer func() {
			if stream.end(); !stream.began.IsZero() {
				call.Took = stream.began.Sub(call.Began)
			}
		}()
		conn := admission.From(ctx)
		if err := conn.BeginStream(); err != nil {
			return err
		}
		defer conn.EndStream()
		return s.gate.Watch(ctx, &entry.WatchRequest{
			Tenant: in.Tenant, Prefix: in.Prefix, Token: in.LastEventID, IncludeValues: in.IncludeValues, FromNow: in.FromNow,
		}, func(u *entry.WatchUpdate) error {
			if err := call.Caller.StillValid(); err != nil {
				return err
			}
			// The end of a listing is news even if no key has changed.
			idle := len(u.Keys) == 0 && !u.Resync && !listing
			listing = u.Resync
			if err := stream.send(u, idle); err != nil || r.Method != http.MethodHead {
				return err
			}
			return context.Canceled // the client wants only the headers
		})
	})
	failed := (*failure)(nil)
	if !errors.As(err, &failed) || !stream.began.IsZero() {
		return // a client that continues gets the error
	}
	// Browsers continue after the end of a stream, but give up after an error.
	if in.LastEventID != "" && failed.temporary() {
		stream.header()
		_, _ = io.WriteString(w, "retry: 1000\n\n") // the client has gone
		return
	}
	failed.write(w)
}

// eventStream sends events. Clients may deliver half an event as a whole one, so it ends only
// between events.
type eventStream struct {
	w        http.ResponseWriter
	control  *http.ResponseController
	timeout  time.Duration // for a client to receive an event
	draining <-chan struct{}

	mu    sync.Mutex // held while an event is sent
	began time.Time  // zero: no event was sent
	ended bool
}

func (s *eventStream) header() {
	h := s.w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("X-Accel-Buffering", "no") // nginx would collect events
}

// send sends an update, without data if idle is set.
func (s *eventStream) send(u *entry.WatchUpdate, idle bool) error {
	event, err := encode(u, idle)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return context.Canceled
	}
	// The deadline of the server is for whole responses.
	err = s.control.SetWriteDeadline(time.Now().Add(s.timeout))
	select {
	case <-s.draining: // after the deadline is set, because hurry may have set a shorter one
		return coord.ErrShuttingDown
	default:
	}
	if s.began.IsZero() {
		s.began = time.Now()
		s.header()
	}
	if err == nil {
		_, err = s.w.Write(event)
	}
	if err == nil {
		err = s.control.Flush()
	}
	if err != nil {
		return &entry.Broken{Code: entry.Canceled, Err: err}
	}
	return nil
}

// lastEvent is how long a client may take to receive the end of a stream, with the event that is
// being sent.
const lastEvent = time.Second

// hurry disconnects clients that do not receive an event soon after the server began to drain. The
// returned function ends this.
func (s *eventStream) hurry() (stop func()) {
	ended := make(chan struct{})
	go func() {
		select {
		case <-s.draining:
			_ = s.control.SetWriteDeadline(time.Now().Add(lastEvent)) // the connection is gone
		case <-ended:
		}
	}()
	return func() { close(ended) }
}

// end waits until no event is being sent. None is sent afterwards.
func (s *eventStream) end() {
	_ = s.control.SetWriteDeadline(time.Now().Add(lastEvent)) // the one of the last event may have passed
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
}

// encode returns an event for an update. It has no id while there is no token: then clients
// keep the one that they have. An event without data needs an empty data line, because some
// clients would forget its id.
func encode(u *entry.WatchUpdate, idle bool) ([]byte, error) {
	var event []byte
	if u.Token != "" {
		event = append(append(append(event, "id: "...), u.Token...), '\n')
	}
	if idle {
		return append(event, "data:\n\n"...), nil
	}
	m := watchKeysResponse{Changes: make([]keyChange, len(u.Keys)), Resync: u.Resync}
	for i := range u.Keys {
		k := &u.Keys[i]
		m.Changes[i] = keyChange{Key: k.Key, Value: k.Value, Type: k.Type, Version: k.Version, Deleted: k.Deleted, ValueOmitted: k.Omitted}
		if k.Value == nil {
			m.Changes[i].Value = []byte{} // not null
		}
		if !k.UpdatedAt.IsZero() {
			m.Changes[i].UpdatedAt = k.UpdatedAt.UnixMilli()
		}
		if !k.Expires.IsZero() {
			m.Changes[i].ExpiresAt = k.Expires.UnixMilli()
		}
	}
	data, err := json.Marshal(m)
	return append(append(append(event, "data: "...), data...), "\n\n"...), err
}
