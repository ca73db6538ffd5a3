//go:build ci || soak

package postgres

import (
	"context"
	"errors"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// awaitPings waits until the stores respond. Until then, every failure must be an outage.
func awaitPings(t *testing.T, stores ...coord.Connection) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, s := range stores {
		for err := s.Ping(ctx); err != nil; err = s.Ping(ctx) {
			if !errors.Is(err, coord.ErrMetadataUnavailable) || !backoff.Sleep(ctx, 20*time.Millisecond) {
				t.Fatal(err)
			}
		}
	}
}

func TestOpensBeforeTheServer(t *testing.T) {
	t.Parallel()
	server := postgrestest.Start(t)
	address := server.Database(t)
	u := must.Value(url.Parse(address))(t)
	u.User = url.UserPassword(postgrestest.User, "wrong")
	wrong := Options{URL: u.String(), OpenWait: time.Minute}
	if _, err := Open(t.Context(), wrong); err == nil || errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Fatalf("a wrong password gives %v, want a permanent error", err)
	}

	server.Stop(t)
	s := opened(t, Options{URL: address, OpenWait: time.Minute})
	refused := opened(t, wrong)
	_, err := s.AcquireIdentity(t.Context(), "c1")
	if !errors.Is(err, coord.ErrMetadataUnavailable) || !strings.Contains(err.Error(), "refused") {
		t.Errorf("without a server: %v", err)
	}

	server.Start(t)
	awaitPings(t, s)
	held := must.Value(s.AcquireIdentity(t.Context(), "c1"))(t)
	must.Value(s.CreateTenant(t.Context(), coord.TenantSpec{ID: "t", ReplicationFactor: 1}, 0))(t)
	for end := time.Now().Add(time.Minute); !strings.Contains(refused.Ping(t.Context()).Error(),
		"password authentication failed"); {
		if !backoff.Sleep(t.Context(), 20*time.Millisecond) || time.Now().After(end) {
			t.Fatalf("a wrong password is reported as %v", refused.Ping(t.Context()))
		}
	}

	// The database is replaced by an empty one.
	server.Empty(t, address)
	awaitPings(t, s)
	must.Eventually(t, "the node id of the former database is lost", func() bool { return isLost(held) })
	must.Value(s.CreateTenant(t.Context(), coord.TenantSpec{ID: "t", ReplicationFactor: 1}, 0))(t)
}

func TestOpensWithoutAUsableServer(t *testing.T) {
	t.Parallel()
	silent := must.Value(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer silent.Close()
	server := postgrestest.Shared(t)
	readOnly := server.Database(t) + "&default_transaction_read_only=on"
	for _, address := range []string{"postgres://u:p@" + silent.Addr().String() + "/d", readOnly} {
		s := opened(t, Options{URL: address, OpenWait: 200 * time.Millisecond, ConnectTimeout: time.Hour})
		if _, err := s.Topology(t.Context()); !errors.Is(err, coord.ErrMetadataUnavailable) {
			t.Errorf("got %v, want an outage", err)
		}
	}
}
