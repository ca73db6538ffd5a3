package entry

import (
	"context"
	"encoding/base64"
	"math"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/listing"
	"github.com/pairdb/coordinator/rpc/limit"
)

const (
	// A watch omits a value above maxWatchedValue bytes, so that each message fits gRPC's default size limit.
	maxWatchedValue = 2 << 20
	// maxWatchedBytes limits the keys and values in one message of a watch, with collections counted as JSON.
	maxWatchedBytes = maxWatchedValue + 1<<20
	maxWatchToken   = 64 << 10
	// pausedHeartbeat is how often a watch that waits for the byte rate sends an empty message.
	// Clients expect one in 15 s.
	pausedHeartbeat = 10 * time.Second
)

// WatchedValues says which values the messages of a watch have.
type WatchedValues uint8

const (
	noValues    WatchedValues = iota
	SmallValues               // SmallValues omits those that do not fit into a message of gRPC.
	AllValues                 // AllValues is for a protocol whose messages have no limit.
)

// ifWanted returns v, or noValues for a client that has asked for none.
func (v WatchedValues) ifWanted(wanted bool) WatchedValues {
	if !wanted {
		return noValues
	}
	return v
}

// Watch passes the state of each changed key to send, until ctx ends, the coordinator begins to shut down, or the
// client is too slow. With a slow client, Watch may return while send is still running.
func (g *Gate) Watch(ctx context.Context, req *pb.WatchKeysRequest, send func(*pb.WatchKeysResponse) error) error {
	watch, err := g.Checker.watch(ctx, req)
	if err != nil {
		return err
	}
	meter := g.limiter.Watch(req.TenantId)
	if err := meter.Admit(); err != nil {
		return err
	}

	return g.Traffic.Stream(ctx, func(streamCtx context.Context, sending func(bool)) error {
		timedSend := func(response *pb.WatchKeysResponse) error {
			sending(true)
			defer sending(false)
			return send(response)
		}

		pulse := &heartbeat{send: func(u coord.WatchUpdate) error {
			return g.sendWatchUpdate(ctx, req.TenantId, SmallValues.ifWanted(req.IncludeValues), u, timedSend)
		}}
		watch.KeepAlive = pulse.sendIfDue
		return g.engine().Watch(streamCtx, meter, watch, pulse.forward)
	})
}

// heartbeat repeats the last update of a paused watch without its keys, because the client would take a silent watch
// for a broken one.
type heartbeat struct {
	send func(coord.WatchUpdate) error
	last coord.WatchUpdate
	sent time.Time // sent is zero before the first update.
}

// forward sends an update.
func (h *heartbeat) forward(u coord.WatchUpdate) error {
	err := h.send(u)
	h.last = coord.WatchUpdate{Token: u.Token, Resync: u.Resync}
	h.sent = time.Now()
	return err
}

// sendIfDue repeats the last update, if there is one, and pausedHeartbeat has passed since.
func (h *heartbeat) sendIfDue() error {
	if h.sent.IsZero() || time.Since(h.sent) < pausedHeartbeat {
		return nil
	}
	return h.forward(h.last)
}

// watch validates a watch, checks the caller's grants, and converts the request to a coord.WatchRequest.
func (c *Checker) watch(ctx context.Context, req *pb.WatchKeysRequest) (coord.WatchRequest, error) {
	watched := listing.Range{Tenant: req.TenantId, Prefix: req.Prefix}
	if _, err := watched.Check(); err != nil {
		return coord.WatchRequest{}, err
	}
	if err := c.scopeOf(ctx, req.TenantId).permit(ofKeys, req.Prefix, false); err != nil {
		return coord.WatchRequest{}, err
	}

	watch := coord.WatchRequest{Tenant: req.TenantId, Prefix: req.Prefix, FromNow: req.FromNow}
	if req.ResumeToken != "" {
		token, ok := decodeWatchToken(req.ResumeToken)
		if !ok {
			return coord.WatchRequest{}, check.Invalid("invalid resume_token, want one from an earlier update")
		}
		watch.Token = token
	}
	return watch, nil
}

func decodeWatchToken(text string) (token []byte, ok bool) {
	token, err := base64.RawURLEncoding.DecodeString(text)
	return token, err == nil && len(token) <= maxWatchToken
}

// sendWatchUpdate charges the tenant for one update of a watch, and sends the update to the client.
func (g *Gate) sendWatchUpdate(
	ctx context.Context, tenant string, values WatchedValues, u coord.WatchUpdate,
	send func(*pb.WatchKeysResponse) error,
) error {
	// The update's values stay in memory during the send, even if the client has not asked for them.
	account := g.limiter.Account(tenant)
	heldBytes := sizeOf(&u, true)
	if heldBytes > limit.Large && !account.HasRoom(heldBytes) {
		return limit.ErrNoMemory // The client can resume the watch later.
	}
	account.Hold(heldBytes + u.ReadAhead)
	defer account.Hold(-heldBytes - u.ReadAhead)
	g.limiter.Watch(tenant).Spend(coord.Work{Bytes: sizeOf(&u, values != noValues) - omittedBytes(&u, values)})

	// Only the conversion of large collections to JSON has to wait for the tenant's share of the CPU.
	costly := values != noValues && heldBytes > coord.ShortValueBytes && slices.ContainsFunc(u.Keys, isCollection)
	if !costly {
		return send(watchResponse(&u, values))
	}
	var response *pb.WatchKeysResponse
	build := func() { response = watchResponse(&u, values) }
	if err := g.Compute(ctx, tenant, time.Now(), build); err != nil {
		return err
	}
	return send(response)
}

func isCollection(k coord.KeyVersion) bool { return k.Version.Type != coord.TypeString }

// sizeOf returns the bytes of the keys in an update, and optionally of the values.
func sizeOf(u *coord.WatchUpdate, values bool) (bytes int) {
	for i := range u.Keys {
		bytes += len(u.Keys[i].Key)
		if values {
			bytes += len(u.Keys[i].Version.Value)
		}
	}
	return bytes
}

// omittedBytes returns the size of the strings that are too large for any message with SmallValues. The
// client reads them by itself, and the tenant pays for their delivery then.
func omittedBytes(u *coord.WatchUpdate, values WatchedValues) (bytes int) {
	for i := range u.Keys {
		v := &u.Keys[i].Version
		if values == SmallValues && v.Type == coord.TypeString && len(v.Value) > maxWatchedValue {
			bytes += len(v.Value)
		}
	}
	return bytes
}

// watchResponse converts an update to the message for the client.
func watchResponse(u *coord.WatchUpdate, values WatchedValues) *pb.WatchKeysResponse {
	response := &pb.WatchKeysResponse{
		Changes:     make([]*pb.KeyChange, len(u.Keys)),
		Resync:      u.Resync,
		ResumeToken: base64.RawURLEncoding.EncodeToString(u.Token),
	}
	changes := make([]pb.KeyChange, len(u.Keys)) // All changes share one allocation.
	room := maxWatchedBytes

	for i := range u.Keys {
		version := &u.Keys[i].Version
		change := &changes[i]
		response.Changes[i] = change
		change.Key = u.Keys[i].Key
		if version.Exists() { // A deleted key without a tombstone has no version.
			change.Version = version.Change().String()
			change.UpdatedAt = version.UpdatedAt().UnixMilli()
		}
		change.Deleted = !version.HasValue()
		// A stripped version is one whose value was removed because it has expired.
		change.Expired = version.Stripped
		if change.Deleted {
			continue
		}

		change.ExpiresAtMs = Milliseconds(version.Expires)
		change.Type = TypeName(version.Type)
		if values != noValues {
			change.Value, change.ValueOmitted = watchedValue(u, &u.Keys[i], room)
		}
		if values == AllValues && change.ValueOmitted {
			change.Value, change.ValueOmitted = collection.Show(version.Type, version.Value, math.MaxInt)
		}
		room -= len(change.Key) + len(change.Value)
	}
	return response
}

// watchedValue returns the value of one key of an update as clients receive it, unless it needs more than room bytes.
func watchedValue(u *coord.WatchUpdate, key *coord.KeyVersion, room int) (value []byte, omitted bool) {
	version := &key.Version
	if version.Type == coord.TypeString {
		return collection.Show(version.Type, version.Value, min(maxWatchedValue, room))
	}

	// All watches of the key share one conversion to JSON, so it must not depend on the room in this message.
	value = u.Encodings[key.Key].Get(func() []byte {
		encoded, _ := collection.Show(version.Type, version.Value, maxWatchedValue)
		return encoded
	})
	if value == nil || len(value) > room {
		return nil, true
	}
	return value, false
}
