package http

import (
	"cmp"
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/convert"
)

// maxIncrementBody has room for the longest key and idempotency key, even if JSON escapes each byte.
const maxIncrementBody = 64 << 10

// increment only describes the body for OpenAPI; see registerRaw.
type increment struct {
	Key        string `json:"key"`
	Delta      int64  `json:"delta" doc:"may be negative. Every number may also be written as a string"`
	Min        int64  `json:"min,omitempty" doc:"a lower result fails with OUT_OF_BOUNDS; absent: no bound"`
	Max        int64  `json:"max,omitempty" doc:"a higher result fails with OUT_OF_BOUNDS; absent: no bound"`
	Initial    int64  `json:"initial,omitempty" doc:"what an absent key counts as"`
	TTLSeconds int64  `json:"ttl_seconds,omitempty" doc:"only for a key that this increment creates"`
}

type incrementOutput struct{ Body incrementOutputBody }

type incrementOutputBody struct {
	Value       int64  `json:"value,string" doc:"the new number, as a string, because it has 64 bits"`
	Version     string `json:"version"`
	IsDuplicate bool   `json:"is_duplicate"`
}

// increments adds the route for increments. It makes the same request as gRPC's IncrementKeyValue.
func (s *service) increments(api huma.API) {
	operation := route("increment", http.MethodPost, "/v1/tenants/{tenant}/increments", "Add to a number", 0)
	operation.MaxBodyBytes = maxIncrementBody
	registerRaw[increment](api, operation, served(s, entry.IncrementKey.Name, s.increment))
}

func (s *service) increment(ctx context.Context, in *idempotentInput, out *incrementOutput) error {
	r, by, err := in.increment()
	if err != nil {
		return err
	}
	entry.CallOf(ctx).Key = convert.Shorten(r.Key, coord.MaxKeyBytes)
	number, result, err := s.gate.Increment(ctx, r, by)
	reportContention(ctx, r.Follow)
	out.Body = incrementBody(number, &result)
	return err
}

func incrementBody(number int64, result *coord.WriteResult) incrementOutputBody {
	return incrementOutputBody{Value: number, Version: result.Change.String(), IsDuplicate: result.Duplicate}
}

// increment decodes the body as an increment.
func (in *idempotentInput) increment() (*entry.KeyRequest, *entry.Increment, error) {
	req := new(pb.IncrementKeyValueRequest)
	if err := protojson.Unmarshal(in.RawBody, req); err != nil {
		return nil, nil, check.Invalid("%.200s; %s", err, seeDescription)
	}
	idempotencyKey, stampMs, err := in.identity(req)
	r := &entry.KeyRequest{
		Tenant: in.Tenant, Key: req.Key, Expiry: entry.AfterSeconds(req.TtlSeconds),
		IdempotencyKey: idempotencyKey, Stamp: coord.Stamp(stampMs),
	}
	by := &entry.Increment{Delta: req.Delta, Min: req.Min, Max: req.Max, Initial: req.Initial}
	return r, by, cmp.Or(err, in.checkTenant(req))
}
