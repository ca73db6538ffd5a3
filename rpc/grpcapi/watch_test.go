package grpcapi

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestWatchKeys(t *testing.T) {
	now := time.Unix(1000, 0)
	alive := keyVersion("alive", 3)
	gone := keyVersion("gone", 3)
	absent := coord.KeyVersion{Key: "absent"}
	alive.Version.Expires = now.Add(time.Hour).UnixNano()
	gone.Version.Expires = now.UnixNano()
	gone.Version.Stripped = true
	large := keyVersion("large", 3<<20)
	large.Version.Expires = 0
	sent := make(chan coord.WatchRequest, 1)
	client := startClient(t, &script{
		watch: func(ctx context.Context, r coord.WatchRequest, send func(coord.WatchUpdate) error) error {
			sent <- r
			err := send(coord.WatchUpdate{Keys: []coord.KeyVersion{alive, gone, absent, large}, Token: []byte("next")})
			if err != nil {
				return err
			}
			<-ctx.Done()
			return ctx.Err()
		},
	})
	ctx, cancel := context.WithCancel(testContext(t))
	stream, err := client.WatchKeys(ctx, &coordinatorpb.WatchKeysRequest{
		TenantId: "acme", Prefix: "p", IncludeValues: true, FromNow: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	m, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	if r := <-sent; r.Tenant != "acme" || r.Prefix != "p" || r.Token != nil || !r.FromNow {
		t.Errorf("the engine got %+v", r)
	}
	c := m.Changes
	if string(c[0].Value) != "vvv" || c[0].Version == "" || c[0].Deleted ||
		c[0].ExpiresAtMs != now.Add(time.Hour).UnixMilli() ||
		!c[1].Deleted || !c[1].Expired || c[0].Expired || c[2].Expired || c[1].Value != nil || !c[2].Deleted ||
		c[2].Version != "" || !c[3].ValueOmitted || c[3].Value != nil {
		t.Errorf("got %v", c)
	}
	cancel()
	if _, err := stream.Recv(); err == nil {
		t.Error("the watch goes on after it was cancelled")
	}

	for _, r := range []*coordinatorpb.WatchKeysRequest{
		{TenantId: ""}, {TenantId: "acme", ResumeToken: "?"}, {TenantId: "acme", Prefix: "\x00"},
	} {
		stream, err := client.WatchKeys(testContext(t), r)
		if err == nil {
			_, err = stream.Recv()
		}
		failureOf(t, err).want(t, codes.InvalidArgument, "INVALID_REQUEST", "")
	}
	stream, err = client.WatchKeys(testContext(t), &coordinatorpb.WatchKeysRequest{
		TenantId: "acme", ResumeToken: m.ResumeToken,
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	if r := <-sent; string(r.Token) != "next" {
		t.Errorf("the engine got the token %q", r.Token)
	}
}
