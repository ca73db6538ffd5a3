package storage

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Release 0.5.0 knows no storagepb.Failure. It tells errors apart by the status of a call, by fields of some responses,
// and by the code of a reply. A node sends those beside each Failure, and a coordinator reads them if there is none.
// A new error needs nothing here.

// statusCodes are the gRPC codes that stand for errors of package coord. The first match decides.
var statusCodes = []struct {
	kind error
	code codes.Code
}{
	{coord.ErrCorrupt, codes.DataLoss},
	{coord.ErrSnapshotLost, codes.NotFound},
	{coord.ErrIndexIncomplete, codes.FailedPrecondition},
	{coord.ErrOverloaded, codes.Aborted}, // gRPC itself uses ResourceExhausted, for messages that are too large.
}

// statusOf converts an error of the replica to a gRPC status.
func statusOf(err error) error {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return status.Error(codes.DeadlineExceeded, textOf(err))
	case errors.Is(err, coord.ErrInvalidRequest):
		return status.Error(codes.InvalidArgument, textOf(err))
	}
	for _, c := range statusCodes {
		if errors.Is(err, c.kind) {
			return status.Error(c.code, textOf(err))
		}
	}
	return status.Error(codes.Unavailable, textOf(err))
}

// readStatus returns the error of a call that has ended with a gRPC status, without gRPC's prefix.
func readStatus(err error) error {
	kinds := []error{coord.ErrReplicaUnavailable}
	for _, c := range statusCodes {
		if c.code == status.Code(err) {
			kinds = append(kinds, c.kind)
		}
	}
	return &callError{text: status.Convert(err).Message(), kinds: kinds}
}

// untypedResult expresses a request's error by a response, or else by a status. e is nil for an unknown request.
func untypedResult(e *encoding, err error) result {
	var response codec.Message
	stale, isStale := errors.AsType[*coord.StaleRingError](err)
	switch {
	case isStale:
		response = map[string]codec.Message{
			"Scan":         &storagepb.ScanResponse{StaleEpoch: stale.Epoch},
			"Checksums":    &storagepb.ChecksumsResponse{StaleEpoch: stale.Epoch},
			"Floors":       &storagepb.FloorsResponse{StaleEpoch: stale.Epoch},
			"OpenPromises": &storagepb.OpenPromisesResponse{StaleEpoch: stale.Epoch},
			"Prune":        &storagepb.PruneResponse{StaleEpoch: stale.Epoch},
			"Hold":         &storagepb.HoldResponse{StaleEpoch: stale.Epoch},
		}[e.rpc]
	case errors.Is(err, coord.ErrPromisesOpen) && e.rpc == "Hold":
		response = &storagepb.HoldResponse{PromisesOpen: true}
	case errors.Is(err, coord.ErrChangesForgotten) && e.rpc == "Changes":
		response = &storagepb.ChangesResponse{Forgotten: true}
	}
	if response == nil {
		return result{status: statusOf(err)}
	}
	return result{response: response}
}

// untypedError returns the error of a result without a Failure, or nil.
func untypedError(req coord.NodeRequest, r result) error {
	if r.status != nil {
		return readStatus(r.status)
	}
	if m, ok := r.response.(interface{ GetStaleEpoch() uint64 }); ok && m.GetStaleEpoch() != 0 {
		return &coord.StaleRingError{Epoch: m.GetStaleEpoch()}
	}
	if m, ok := r.response.(*storagepb.HoldResponse); ok && m.PromisesOpen {
		return coord.ErrPromisesOpen
	}
	if m, ok := r.response.(*storagepb.ChangesResponse); ok && m.Forgotten {
		return coord.ErrChangesForgotten
	}
	if _, ok := req.(coord.JournalRequest); ok && r.response.(*storagepb.ScanResponse).Journal == nil {
		return coord.ErrIndexIncomplete
	}
	return nil
}

// setUntypedError repeats the Failure of a reply, which describes err, in the reply's own fields.
func setUntypedError(r *storagepb.Reply, err error) {
	f := r.Failure
	r.Text = f.Text
	switch {
	case errors.Is(err, coord.ErrDiskFull):
		r.Code = storagepb.Code_CODE_DISK_FULL
	case f.Preempted != nil:
		r.Code = storagepb.Code_CODE_OUTBID
		r.Text = "" // Nobody reads it, and busy keys have many such replies.
		r.Above = f.Preempted.Above
		r.Busy = f.Preempted.Busy
		r.Overdue = f.Preempted.Overdue
		r.KeyIndex = f.Preempted.KeyIndex
	case len(f.MissingKeys) > 0:
		r.Code = storagepb.Code_CODE_MISSING_KEYS
		r.Missing = f.MissingKeys
	case f.StaleEpoch != 0:
		r.Code = storagepb.Code_CODE_STALE_RING
		r.Epoch = f.StaleEpoch
	case errors.Is(err, coord.ErrReplicaRejected) && errors.Is(err, coord.ErrReplicaUnavailable):
		r.Code = storagepb.Code_CODE_NOT_READY
	case errors.Is(err, coord.ErrReplicaRejected):
		r.Code = storagepb.Code_CODE_REJECTED
	case errors.Is(err, coord.ErrCorrupt):
		r.Code = storagepb.Code_CODE_CORRUPT
	case errors.Is(err, coord.ErrSnapshotLost):
		r.Code = storagepb.Code_CODE_SNAPSHOT_LOST
	default:
		r.Code = storagepb.Code_CODE_UNAVAILABLE
	}
}

// untypedReplyError is the inverse of setUntypedError.
func untypedReplyError(r *storagepb.Reply) error {
	kinds := []error{coord.ErrReplicaUnavailable}
	switch r.Code {
	case storagepb.Code_CODE_OUTBID:
		return &coord.PreemptedError{Above: r.Above, Busy: r.Busy, Overdue: r.Overdue, KeyIndex: int(r.KeyIndex)}
	case storagepb.Code_CODE_MISSING_KEYS:
		return &coord.MissingKeysError{Keys: readNames(r.Missing)}
	case storagepb.Code_CODE_STALE_RING:
		return &coord.StaleRingError{Epoch: r.Epoch}
	case storagepb.Code_CODE_DISK_FULL:
		kinds = []error{coord.ErrDiskFull}
	case storagepb.Code_CODE_REJECTED:
		kinds = []error{coord.ErrReplicaRejected}
	case storagepb.Code_CODE_NOT_READY:
		kinds = append(kinds, coord.ErrReplicaRejected)
	case storagepb.Code_CODE_CORRUPT:
		kinds = append(kinds, coord.ErrCorrupt)
	case storagepb.Code_CODE_SNAPSHOT_LOST:
		kinds = append(kinds, coord.ErrSnapshotLost)
	}
	return &callError{text: cmp.Or(readText(r.Text), kinds[0].Error()), kinds: kinds}
}
