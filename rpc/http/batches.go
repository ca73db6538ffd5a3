package http

import (
	"context"
	"net/http"
	"slices"

	"github.com/danielgtaylor/huma/v2"
	"google.golang.org/protobuf/encoding/protojson"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/batch"
)

// batchRead, batchWrite and their parts only describe the bodies for OpenAPI; see registerRaw.
type batchRead struct {
	Keys        []string `json:"keys" nullable:"false" minItems:"1" maxItems:"100000"`
	Consistency string   `json:"consistency,omitempty" doc:"one, quorum or all"`
	Whole       bool     `json:"whole,omitempty" doc:"at quorum, fail instead of leaving keys to another request, which would show another moment"`
}

type batchWrite struct {
	Items       []batchItem `json:"items" nullable:"false" minItems:"1" maxItems:"1000" doc:"with at most 10 MiB of values in total"`
	Consistency string      `json:"consistency,omitempty" doc:"one, quorum or all"`
}

type batchItem struct {
	Key            string     `json:"key"`
	Value          []byte     `json:"value,omitempty"`
	Delete         bool       `json:"delete,omitempty"`
	IdempotencyKey string     `json:"idempotency_key,omitempty"`
	StampMs        int64      `json:"stamp_ms,omitempty" doc:"as the header PairDB-Stamp-Ms"`
	TTLSeconds     int64      `json:"ttl_seconds,omitempty"`
	KeepTTL        bool       `json:"keep_ttl,omitempty"`
	ExpiresAtMs    int64      `json:"expires_at_ms,omitempty"`
	Condition      *condition `json:"condition,omitempty"`
}

type condition struct {
	Absent  bool   `json:"absent,omitempty" doc:"set exactly one of absent, present and version"`
	Present bool   `json:"present,omitempty"`
	Version string `json:"version,omitempty"`
}

type batchOutput[Result any] struct {
	Body struct {
		Results []Result `json:"results" nullable:"false" doc:"one for each key or item, in the same order"`
	}
}

type readResult struct {
	Error       *failure `json:"error,omitempty" doc:"instead of the other fields. OVERLOADED also means that the response is full: ask again"`
	Value       []byte   `json:"value,omitzero"`
	Version     string   `json:"version,omitempty"`
	ExpiresAtMs *int64   `json:"expires_at_ms,omitempty" doc:"in milliseconds since 1970; 0: never"`
	UpdatedAt   int64    `json:"updated_at,omitempty" doc:"of the last write, in milliseconds since 1970"`
	Type        string   `json:"type,omitempty" doc:"hash, set, zset or list; absent for a string. The value of a collection is its members as JSON."`
}

type writeResult struct {
	Error       *failure `json:"error,omitempty" doc:"instead of the other fields"`
	Version     string   `json:"version,omitempty"`
	IsDuplicate *bool    `json:"is_duplicate,omitempty"`
}

// batches adds the routes for batches, whose operations succeed or fail separately.
func (s *service) batches(api huma.API) {
	registerRaw[batchRead](api, route("batch-read", http.MethodPost, "/v1/tenants/{tenant}/batch/read",
		"Get several values at one moment", 0), served(s, entry.BatchRead.Name, s.readBatch))
	registerRaw[batchWrite](api, route("batch-write", http.MethodPost, "/v1/tenants/{tenant}/batch/write",
		"Put or delete several values, not atomically", 0), served(s, entry.BatchWrite.Name, s.writeBatch))
}

func (s *service) readBatch(ctx context.Context, in *MessageInput, out *batchOutput[readResult]) error {
	req := new(pb.BatchReadRequest)
	in.RequestID = entry.RequestID(in.RequestID) // All operations share one id.
	if err := in.decode(req, batch.MaxReads, protojson.Unmarshal); err != nil {
		return err
	}
	req.TenantId = in.Tenant
	operations, err := batch.Read(ctx, s.gate, req, batch.MaxReadBytes, 0, nil)
	if err != nil {
		return err
	}
	out.Body.Results = slices.Repeat([]readResult{
		{Error: rejection(entry.Explain(batch.ErrFull, ""), in.RequestID)},
	}, len(req.Keys))
	room := batch.MaxReadBytes
	complete := true
	for i := range operations {
		o := &operations[i]
		if found := &o.Read; o.Failure != nil {
			out.Body.Results[i].Error = rejection(o.Failure, in.RequestID)
		} else if len(found.Value) <= room {
			room -= len(found.Value)
			out.Body.Results[i] = readResult{
				nil, notNull(found.Value), found.Change.String(), new(entry.Milliseconds(found.Expires)),
				found.UpdatedAt.UnixMilli(), entry.TypeName(found.Type),
			}
		} else {
			complete = false
		}
		o.Release()
	}
	if !complete && batch.IsWhole(s.gate, req) {
		return entry.ErrTooMuchTogether // A key can be named twice, and a collection is larger as JSON.
	}
	return nil
}

func (s *service) writeBatch(ctx context.Context, in *MessageInput, out *batchOutput[writeResult]) error {
	req := new(pb.BatchWriteRequest)
	in.RequestID = entry.RequestID(in.RequestID) // All operations share one id.
	if err := in.decode(req, entry.MaxBatchItems, protojson.Unmarshal); err != nil {
		return err
	}
	req.TenantId = in.Tenant
	operations, err := batch.Write(ctx, s.gate, req)
	out.Body.Results = make([]writeResult, len(operations))
	for i := range operations {
		if o := &operations[i]; o.Failure != nil {
			out.Body.Results[i].Error = rejection(o.Failure, in.RequestID)
		} else {
			out.Body.Results[i] = writeResult{nil, o.Write.Change.String(), new(o.Write.Duplicate)}
		}
	}
	return err
}
