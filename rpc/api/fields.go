package api

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// checkKnown rejects a request that has a field which this version does not know, at any depth.
// It is for requests that change something, where the field may be a safeguard of a newer client.
func checkKnown(request any) error {
	m, ok := request.(proto.Message)
	if !ok {
		return nil
	}
	return checkKnownDeeply(m.ProtoReflect())
}

func checkKnownDeeply(m protoreflect.Message) error {
	err := checkOwnFields(m)
	fields := m.Descriptor().Fields()
	for i := 0; i < fields.Len() && err == nil; i++ {
		switch f := fields.Get(i); {
		case f.Message() == nil || f.IsMap() || !m.Has(f):
		case f.IsList():
			for j, list := 0, m.Get(f).List(); j < list.Len() && err == nil; j++ {
				err = checkKnownDeeply(list.Get(j).Message())
			}
		default:
			err = checkKnownDeeply(m.Get(f).Message())
		}
	}
	return err
}

func checkOwnFields(m protoreflect.Message) error {
	unknown := m.GetUnknown()
	if len(unknown) == 0 {
		return nil
	}
	number, _, _ := protowire.ConsumeTag(unknown)
	return fmt.Errorf("%w: field %d of %s is unknown; it may be a safeguard, so leave it out or upgrade the coordinator",
		coord.ErrInvalidRequest, number, m.Descriptor().Name())
}

// checkOperation rejects an operation of a pipeline with a field that would be ignored: one
// of another kind of operation, or an unknown one unless it is a read.
func checkOperation(op *coordinatorpb.PipelineOperation, within *coordinatorpb.PipelineRequest) error {
	read := op.Kind == coordinatorpb.PipelineOperation_KIND_READ
	misplaced := ""
	switch {
	case op.Kind != coordinatorpb.PipelineOperation_KIND_INCREMENT && (op.Delta != 0 || op.Min != nil || op.Max != nil || op.Initial != 0):
		misplaced = "delta, min, max or initial"
	case op.Kind != coordinatorpb.PipelineOperation_KIND_WRITE && len(op.Value) > 0:
		misplaced = "value"
	case read && (op.Condition != nil || op.KeepTtl || op.TtlSeconds != 0 || op.ExpiresAtMs != 0):
		misplaced = "condition, keep_ttl, ttl_seconds or expires_at_ms"
	case read:
		return nil
	}
	if misplaced != "" {
		return fmt.Errorf("%w: %s is set, which %s does not have", coord.ErrInvalidRequest, misplaced, op.Kind)
	}
	// Pipelines are the hot path, so only these messages are examined, not all descriptors.
	err := checkOwnFields(op.ProtoReflect())
	if err == nil && op.Condition != nil {
		err = checkOwnFields(op.Condition.ProtoReflect())
	}
	if err == nil {
		err = checkOwnFields(within.ProtoReflect())
	}
	return err
}
