package goclient

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
)

// watched is an engine whose watches a test controls.
type watched struct {
	*memory
	watch func(context.Context, coord.WatchRequest, func(coord.WatchUpdate) error) error
}

func (e *watched) parts() (*entry.Engine, *realengine.Coordinator) { return fakeengine.Parts(e), nil }

func (e *watched) Watch(
	ctx context.Context, _ coord.Meter, r coord.WatchRequest, send func(coord.WatchUpdate) error,
) error {
	return e.watch(ctx, r, send)
}

// inMemory returns a client of e without sockets, for synctest.
func inMemory(t *testing.T, e served, options ...grpc.DialOption) *client.Client {
	return inMemoryWith(t, e, client.Options{IdempotentWrites: false}, options...)
}

// inMemoryWith is inMemory with the client's own options.
func inMemoryWith(t *testing.T, e served, own client.Options, options ...grpc.DialOption) *client.Client {
	server := newFrontend(e, entry.Options{}).Serve()
	options = append(options, server.DialOptions()...)
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient("passthrough:///memory", options...)
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New([]*grpc.ClientConn{conn}, own)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(c.Close(), conn.Close(), server.Stop(context.Background())); err != nil {
			t.Error(err)
		}
	})
	return c
}

func TestWatchContinues(t *testing.T) {
	var asked []coord.WatchRequest
	one := func(key string) []coord.KeyVersion { return []coord.KeyVersion{{Key: key}} }
	e := &watched{
		newMemory(), func(ctx context.Context, r coord.WatchRequest, send func(coord.WatchUpdate) error) error {
			asked = append(asked, r)
			switch len(asked) {
			case 1:
				return coord.ErrNoQuorum
			case 2: // changes were missed, and the existing keys are not complete
				return errors.Join(send(coord.WatchUpdate{Token: []byte("1")}),
					send(coord.WatchUpdate{Keys: one("a"), Resync: true}), coord.ErrNoQuorum)
			case 3:
				return errors.Join(send(coord.WatchUpdate{Keys: one("b"), Resync: true}),
					send(coord.WatchUpdate{Keys: one("c"), Resync: true}),
					send(coord.WatchUpdate{Token: []byte("3")}), coord.ErrShuttingDown)
			}
			return coord.ErrTenantNotFound
		},
	}
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{})
	var got string
	for u, err := range c.Watch(testContext(t), client.WatchRequest{Prefix: "p", FromNow: true, Relist: true}) {
		if err != nil {
			got += fmt.Sprint("end:", errors.Is(err, client.ErrTenantNotFound))
			break
		}
		for _, change := range u.Changes {
			got += change.Key
		}
		got += fmt.Sprintf(" resync=%t reset=%t token=%t\n", u.Resync, u.Reset, u.Token != "")
	}
	if want := ` resync=false reset=false token=true
a resync=true reset=true token=false
b resync=true reset=true token=false
c resync=true reset=false token=false
 resync=false reset=false token=true
end:true`; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	var requests string
	for _, r := range asked {
		requests += fmt.Sprintf("%s token=%q now=%t\n", r.Prefix, r.Token, r.FromNow)
	}
	want := "p token=\"\" now=true\np token=\"\" now=true\np token=\"\" now=false\np token=\"3\" now=false\n"
	if requests != want {
		t.Errorf("sent\n%s\nwant\n%s", requests, want)
	}
}

func TestWatchEnds(t *testing.T) {
	address, stop := serve(t, newEngine(t), "", nil)
	c := dial(t, address, client.Options{MaxAttempts: 2})
	last := func(ctx context.Context, during func()) (end error) {
		for _, err := range c.Watch(ctx, client.WatchRequest{}) {
			end = err
			if err == nil {
				during()
			}
		}
		return end
	}
	ctx, cancel := context.WithCancel(testContext(t))
	if err := last(ctx, cancel); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}
	for range c.Watch(testContext(t), client.WatchRequest{}) {
		break
	}
	if err := last(testContext(t), func() { _ = c.Close() }); !errors.Is(err, client.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
	stop()
	c = dial(t, address, client.Options{MaxAttempts: 2})
	if err := last(testContext(t), func() {}); !errors.Is(err, client.ErrUnavailable) {
		t.Errorf("without a coordinator: %v", err)
	}
}

// A coordinator that no longer sends anything is replaced.
func TestSilentWatch(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		watches := 0
		e := &watched{memory: newMemory()}
		e.watch = func(ctx context.Context, r coord.WatchRequest, send func(coord.WatchUpdate) error) error {
			watches++
			if err := send(coord.WatchUpdate{Token: strconv.AppendInt(nil, int64(watches), 10)}); err != nil {
				return err
			}
			<-ctx.Done()
			return ctx.Err()
		}
		updates := 0
		for _, err := range inMemory(t, e).Watch(t.Context(), client.WatchRequest{}) {
			if err != nil {
				t.Fatal(err)
			}
			updates++
			if updates == 3 {
				break
			}
		}
		if watches != 3 {
			t.Errorf("%d watches, want 3", watches)
		}
	})
}

func TestWatchEndsBeforeAListingCanHideADeletion(t *testing.T) {
	listed := coord.WatchUpdate{Keys: []coord.KeyVersion{{Key: "a"}}, Resync: true}
	synced := coord.WatchUpdate{Token: []byte("1")}
	missed := client.ErrChangesMissed
	type streams [][]coord.WatchUpdate
	for name, c := range map[string]struct {
		request client.WatchRequest
		streams streams
		updates int
		want    error
	}{
		"resumed":      {client.WatchRequest{Token: "MQ"}, streams{{listed}}, 0, missed},
		"from now":     {client.WatchRequest{FromNow: true}, streams{{synced, listed}}, 1, missed},
		"running":      {client.WatchRequest{}, streams{{listed, synced, listed}}, 2, missed},
		"interrupted":  {client.WatchRequest{}, streams{{listed}, {listed}}, 1, missed},
		"without keys": {client.WatchRequest{}, streams{{{Resync: true}}, {listed}}, 2, client.ErrTenantNotFound},
	} {
		address, _ := serve(t, scriptedWatches(c.streams), "", nil)
		updates := 0
		for _, err := range dial(t, address, client.Options{}).Watch(testContext(t), c.request) {
			if err == nil {
				updates++
			} else if !errors.Is(err, c.want) || updates != c.updates {
				t.Errorf("%s: %v after %d updates, want %v after %d", name, err, updates, c.want, c.updates)
			}
		}
	}
}

// scriptedWatches returns an engine that sends the updates of one stream to each watch, and then has no tenant.
func scriptedWatches(streams [][]coord.WatchUpdate) *watched {
	watch := func(_ context.Context, _ coord.WatchRequest, send func(coord.WatchUpdate) error) error {
		if len(streams) == 0 {
			return coord.ErrTenantNotFound
		}
		updates := streams[0]
		streams = streams[1:]
		for _, u := range updates {
			if err := send(u); err != nil {
				return err
			}
		}
		return coord.ErrShuttingDown
	}
	return &watched{newMemory(), watch}
}
