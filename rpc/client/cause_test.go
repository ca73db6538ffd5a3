package client

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

func TestCauseOfAFailedConnection(t *testing.T) {
	conn, err := grpc.NewClient("127.0.0.1:1", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err = grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	got := Cause(status.Convert(err).Message())
	if !strings.HasPrefix(got, "dial tcp 127.0.0.1:1: ") || strings.ContainsAny(got, `"=`) {
		t.Errorf("%s, from %v", got, err)
	}
	if got := Cause("no such key"); got != "no such key" {
		t.Error(got)
	}
}

// A certificate of another authority with the same name has such a reason.
func TestCauseKeepsQuotationMarks(t *testing.T) {
	const reason = `authentication handshake failed: unknown authority (possibly because of "a" while trying to ` +
		`verify "b")`
	if got := Cause("connection error: desc = " + strconv.Quote("transport: "+reason)); got != reason {
		t.Errorf("got %s", got)
	}
}
