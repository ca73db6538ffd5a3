package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// probe is a request without an effect that shows whether a coordinator can serve a key: a
// quorum read without the value. A probe without a tenant is a gRPC health check.
type probe struct{ tenant, key string }

// probeKey is read to test a coordinator if the slow call has no key, as in a listing. The key need not exist.
const probeKey = "pairdb-probe"

// neighbour returns the probe of an unused key, which nobody locks. A grant that covers p's key covers that key too.
func (p probe) neighbour() probe {
	prefix := p.key[:min(len(p.key), coord.MaxKeyBytes-len(probeKey))]
	return probe{p.tenant, strings.ToValidUTF8(prefix, "") + probeKey}
}

type probeResult uint8

const (
	// stalled means that the coordinator is silent, or cannot reach a quorum or the metadata store.
	stalled probeResult = iota
	// rejected means that the coordinator is unreachable or takes no requests. Calls to such a
	// coordinator fail at once, so the client need not steer calls away from the coordinator.
	rejected
	served
)

func (p probe) send(ctx context.Context, cn *conn) probeResult {
	var err *Error
	if p.tenant == "" {
		err = checkHealth(ctx, cn)
	} else {
		err = p.read(ctx, cn)
	}
	switch {
	case err == nil, errors.Is(err, ErrTenantClosed):
		return served
	case err.isolated(), err.Code == codes.DeadlineExceeded, err.Code == codes.Canceled:
		return stalled
	case err.Code == codes.Unavailable, err.Reason == "", errors.Is(err, ErrOverloaded):
		return rejected
	case errors.Is(err, ErrRateLimited):
		// Each coordinator has its own limit. The speed of a refusal would draw all calls to the one that refuses them.
		return rejected
	}
	return served // An error such as KEY_NOT_FOUND shows that the coordinator works.
}

// reachesQuorum reports whether the test read succeeds within probeTimeout.
// A refusal proves nothing, because it needs no storage node.
func (p probe) reachesQuorum(ctx context.Context, cn *conn) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := p.read(ctx, cn)
	return err == nil || errors.Is(err, ErrKeyNotFound)
}

// read sends the test read on a new stream, because the connection's usual stream may be full.
func (p probe) read(ctx context.Context, cn *conn) *Error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pipeline, err := cn.stub.Pipeline(ctx)
	if err != nil {
		return callError(err, false)
	}
	err = pipeline.Send(&coordinatorpb.PipelineRequest{Operations: []*coordinatorpb.PipelineOperation{{
		Kind: coordinatorpb.PipelineOperation_KIND_READ, TenantId: p.tenant, Key: cmp.Or(p.key, probeKey),
		Consistency: string(Quorum), MaxValueBytes: 1, TimeoutMs: uint32(longestProbe.Milliseconds()),
	}}})
	if err != nil && !errors.Is(err, io.EOF) {
		// A send's io.EOF only means that the stream has ended. Recv then returns the real error.
		return callError(err, false)
	}
	response, err := pipeline.Recv()
	if err != nil {
		return callError(err, false)
	}
	for _, a := range response.Answers {
		if a.Status != nil {
			return operationError(a.Status)
		}
	}
	return nil
}

func checkHealth(ctx context.Context, cn *conn) *Error {
	response, err := grpc_health_v1.NewHealthClient(cn.cc).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	switch {
	case err != nil:
		return callError(err, false)
	case response.Status != grpc_health_v1.HealthCheckResponse_SERVING:
		return lost(false, false, "the coordinator is not ready")
	}
	return nil
}
