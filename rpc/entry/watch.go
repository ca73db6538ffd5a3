package entry

import (
	"context"
	"encoding/base64"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/listing"
	"github.com/pairdb/coordinator/rpc/limit"
)

const (
	// A watch omits a value above maxWatchedValue bytes, so that each message fits the default size limit of gRPC clients.
	maxWatchedValue = 2 << 20
	// maxWatchedBytes limits the keys and values in one message of a watch, after collections have been converted to JSON.
	maxWatchedBytes = maxWatchedValue + 1<<20
	maxWatchToken   = 64 << 10
	// pausedHeartbeat is how often a watch that waits for the byte rate sends an empty message. Clients expect one in 15 s.
	pausedHeartbeat = 10 * time.Second
)

// Watch passes the state of each changed key to send, until ctx ends, the coordinator begins to shut down, or the
// client is too slow. With a slow client, Watch may return while send is still running.
func (g *Gate) Watch(ctx context.Context, req *pb.WatchKeysRequest, send func(*pb.WatchKeysResponse) error) error {
	if _, err := (&listing.Range{Tenant: req.TenantId, Prefix: req.Prefix}).Check(); err != nil {
		return err
	}
	if err := g.Checker.scopeOf(ctx, req.TenantId).permit(ofKeys, req.Prefix, false); err != nil {
		return err
	}
	r := coord.WatchRequest{Tenant: req.TenantId, Prefix: req.Prefix, FromNow: req.FromNow}
	r.ListingDelay = func() time.Duration { return g.limiter.Delay(req.TenantId, 0) }
	if req.ResumeToken != "" {
		var err error
		r.Token, err = base64.RawURLEncoding.DecodeString(req.ResumeToken)
		if err != nil || len(r.Token) > maxWatchToken {
			return check.Invalid("invalid resume_token, want one from an earlier update")
		}
	}
	if err := g.limiter.CheckByteRate(req.TenantId); err != nil {
		return err
	}
	forward := func(u coord.WatchUpdate, sending func(bool)) error {
		account, bytes := g.limiter.Account(req.TenantId), sizeOf(&u, true)
		if bytes > limit.Large && !account.HasRoom(bytes) {
			return limit.ErrNoMemory // The client can resume the watch later.
		}
		account.Hold(bytes)
		defer account.Hold(-bytes)
		g.limiter.Charge(req.TenantId, sizeOf(&u, req.IncludeValues))
		var update *pb.WatchKeysResponse
		show := func() { update = watchUpdate(&u, req.IncludeValues) }
		if !req.IncludeValues || bytes <= coord.ShortValueBytes || !slices.ContainsFunc(u.Keys, isCollection) {
			show()
		} else if err := g.Compute(ctx, req.TenantId, time.Now(), show); err != nil {
			return err
		}
		sending(true)
		defer sending(false)
		return send(update)
	}
	return g.Traffic.Stream(ctx, func(ctx context.Context, sending func(bool)) error {
		return g.engine().Watch(ctx, r, func(u coord.WatchUpdate) error {
			err := forward(u, sending)
			if err == nil && len(u.Keys) > 0 {
				err = g.awaitRate(ctx, req.TenantId, func() error {
					return forward(coord.WatchUpdate{Token: u.Token, Resync: u.Resync}, sending)
				})
			}
			return err
		})
	})
}

// awaitRate pauses a watch until the tenant's present overdraft of the byte rate is repaid, or the limit is raised.
// Later overdrafts do not prolong the pause, so the watch cannot starve.
func (g *Gate) awaitRate(ctx context.Context, tenant string, heartbeat func() error) error {
	sent := time.Now()
	for left := g.limiter.Debt(tenant); left > 0 && backoff.Sleep(ctx, min(left, time.Second)); {
		left = min(left-time.Second, g.limiter.Debt(tenant))
		if time.Since(sent) >= pausedHeartbeat {
			if err := heartbeat(); err != nil {
				return err
			}
			sent = time.Now()
		}
	}
	return nil
}

func isCollection(k coord.KeyVersion) bool { return k.Version.Type != coord.TypeString }

// sizeOf returns the bytes of the keys in an update, and optionally of the values.
func sizeOf(u *coord.WatchUpdate, values bool) (bytes int) {
	for i := range u.Keys {
		if bytes += len(u.Keys[i].Key); values {
			bytes += len(u.Keys[i].Version.Value)
		}
	}
	return bytes
}

func watchUpdate(u *coord.WatchUpdate, values bool) *pb.WatchKeysResponse {
	out := &pb.WatchKeysResponse{
		Changes: make([]*pb.KeyChange, len(u.Keys)), Resync: u.Resync,
		ResumeToken: base64.RawURLEncoding.EncodeToString(u.Token),
	}
	states := make([]pb.KeyChange, len(u.Keys))
	room := maxWatchedBytes
	for i := range u.Keys {
		v, state := &u.Keys[i].Version, &states[i]
		out.Changes[i] = state
		state.Key = u.Keys[i].Key
		if v.Exists() {
			state.Version, state.UpdatedAt = v.Change().String(), v.UpdatedAt().UnixMilli()
		}
		if state.Deleted, state.Expired = !v.HasValue(), v.Stripped; state.Deleted {
			continue
		}
		state.ExpiresAtMs = Milliseconds(v.Expires)
		state.Type = TypeName(v.Type)
		if values && v.Type == coord.TypeString {
			state.Value, state.ValueOmitted = collection.Show(v.Type, v.Value, min(maxWatchedValue, room))
		} else if values {
			shown := u.Encodings[state.Key].Get(func() []byte {
				shown, _ := collection.Show(v.Type, v.Value, maxWatchedValue)
				return shown
			})
			if state.ValueOmitted = shown == nil || len(shown) > room; !state.ValueOmitted {
				state.Value = shown
			}
		}
		room -= len(state.Key) + len(state.Value)
	}
	return out
}
