package client

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// invoke sends a call in an RPC of its own.
func (l *lane) invoke(ctx context.Context, c *call) *Error {
	ctx, cancel := context.WithDeadline(ctx, c.due)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	var to peer.Peer
	err := l.rpc(ctx, c, append(slices.Clone(callOptions), grpc.Peer(&to)))
	if err == nil {
		return nil
	}
	if l.ctx.Err() != nil {
		return closed(c.mutates(), true)
	}
	failed := callError(err, c.mutates())
	if to.Addr == nil { // there was no connection
		stream.EndBackoff(l.conn)
		failed.unsent = true
		return failed.unsentBy(c)
	}
	return failed
}

func (l *lane) rpc(ctx context.Context, c *call, options []grpc.CallOption) error {
	if c.traceparent != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "traceparent", c.traceparent)
	}
	if c.alone != nil {
		return c.alone.send(ctx, l.stub, c, options)
	}
	switch c.kind {
	case coordinatorpb.PipelineOperation_KIND_READ:
		r, err := l.stub.ReadKeyValue(ctx, &coordinatorpb.ReadKeyValueRequest{
			TenantId: c.tenant, Key: c.key, Consistency: string(c.level),
		}, options...)
		if err != nil {
			return err
		}
		c.found = ReadResult{Value: r.Value, UpdatedAt: time.UnixMilli(r.UpdatedAt), Version: r.Version, ExpiresAt: expiry(r.ExpiresAtMs)}
		if c.found.Value == nil {
			c.found.Value = []byte{}
		}
		if c.full {
			c.found.Clock = clockOf(r.VectorClock, new(stream.Strings))
		}
	case coordinatorpb.PipelineOperation_KIND_DELETE:
		r, err := l.stub.DeleteKeyValue(ctx, &coordinatorpb.DeleteKeyValueRequest{
			TenantId: c.tenant, Key: c.key, Consistency: string(c.level), IdempotencyKey: c.idempotencyKey,
			Condition: c.condition,
		}, options...)
		if err != nil {
			return err
		}
		c.wrote((*coordinatorpb.WriteKeyValueResponse)(r)) // the messages have the same fields
	case coordinatorpb.PipelineOperation_KIND_INCREMENT:
		by := c.increment
		r, err := l.stub.IncrementKeyValue(ctx, &coordinatorpb.IncrementKeyValueRequest{
			TenantId: c.tenant, Key: c.key, Delta: by.Delta, Min: by.Min, Max: by.Max, Initial: by.Initial, TtlSeconds: seconds(c.ttl),
			IdempotencyKey: c.idempotencyKey,
		}, options...)
		if err != nil {
			return err
		}
		c.number = r.Value
	default:
		r, err := l.stub.WriteKeyValue(ctx, &coordinatorpb.WriteKeyValueRequest{
			TenantId: c.tenant, Key: c.key, Value: c.value, Consistency: string(c.level), IdempotencyKey: c.idempotencyKey,
			TtlSeconds: seconds(c.ttl), Condition: c.condition, KeepTtl: c.keepTTL, ExpiresAtMs: c.expiresAt,
		}, options...)
		if err != nil {
			return err
		}
		c.wrote(r)
	}
	return nil
}

func (c *call) wrote(r *coordinatorpb.WriteKeyValueResponse) {
	if c.full {
		c.written = WriteResult{
			Clock: clockOf(r.VectorClock, new(stream.Strings)), Replicas: int(r.ReplicaCount), Level: Level(clone(r.Consistency)),
			Duplicate: r.IsDuplicate, Version: clone(r.Version),
		}
	}
}
