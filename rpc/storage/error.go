package storage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// callError is the error of a failed call: a text, and the errors of package coord that classify the failure.
type callError struct {
	text  string
	kinds []error
}

func (e *callError) Error() string   { return e.text }
func (e *callError) Unwrap() []error { return e.kinds }

// notSent returns the error of a call that was never sent, or that has had no effect because the node was not ready.
// Such a call may be sent again.
func notSent(format string, args ...any) error {
	return &callError{
		text:  fmt.Sprintf(format, args...),
		kinds: []error{coord.ErrReplicaRejected, coord.ErrReplicaUnavailable},
	}
}

// inDoubt returns the error of a call that was sent and may have taken effect.
func inDoubt(format string, args ...any) error {
	return &callError{text: fmt.Sprintf(format, args...), kinds: []error{coord.ErrReplicaUnavailable}}
}

// malformed returns the error of a call whose response cannot be decoded.
func malformed(format string, args ...any) error {
	return &callError{text: fmt.Sprintf(format, args...), kinds: []error{coord.ErrReplicaUnavailable, coord.ErrCorrupt}}
}

// corrupt returns the error of a message that is invalid.
func corrupt(format string, args ...any) error {
	return fmt.Errorf("%w: %s", coord.ErrCorrupt, fmt.Sprintf(format, args...))
}

// unaryCodes are the status codes by which unary calls report errors of package coord. The first match decides.
var unaryCodes = []struct {
	kind error
	code codes.Code
}{
	{coord.ErrCorrupt, codes.DataLoss},
	{coord.ErrSnapshotLost, codes.NotFound},
	{coord.ErrIndexIncomplete, codes.FailedPrecondition},
	{coord.ErrOverloaded, codes.Aborted}, // gRPC itself uses ResourceExhausted, for messages that are too large.
}

// unaryError returns the error of a failed unary call, without gRPC's prefix.
func unaryError(ctx context.Context, what string, err error) error {
	kinds := []error{coord.ErrReplicaUnavailable}
	if cause := ctx.Err(); cause != nil {
		kinds = append(kinds, cause)
	}
	for _, c := range unaryCodes {
		if c.code == status.Code(err) {
			kinds = append(kinds, c.kind)
		}
	}
	return &callError{text: what + ": " + status.Convert(err).Message(), kinds: kinds}
}

// unaryStatus converts an error of the replica to a gRPC status, and nil to nil. gRPC sends no response with an error.
func unaryStatus(err error) error {
	if err == nil {
		return nil
	}
	_, text := codeOf(err)
	if errors.Is(err, context.DeadlineExceeded) {
		return status.Error(codes.DeadlineExceeded, text)
	}
	for _, c := range unaryCodes {
		if errors.Is(err, c.kind) {
			return status.Error(c.code, text)
		}
	}
	return status.Error(codes.Unavailable, text)
}

// epochOf returns the epoch in a *coord.StaleRingError, and 0 for other errors.
func epochOf(err error) uint64 {
	if stale, ok := errors.AsType[*coord.StaleRingError](err); ok {
		return stale.Epoch
	}
	return 0
}

// preemptionOf returns the *coord.PreemptedError in an error, or nil.
func preemptionOf(err error) *coord.PreemptedError {
	preempted, _ := errors.AsType[*coord.PreemptedError](err)
	return preempted
}

// missingKeysOf returns the keys in a *coord.MissingKeysError, and nil for other errors.
func missingKeysOf(err error) []coord.RoundKey {
	if missing, ok := errors.AsType[*coord.MissingKeysError](err); ok {
		return missing.Keys
	}
	return nil
}

// codeOf returns the code and text that describe an error of an operation.
func codeOf(err error) (storagepb.Code, string) {
	if err == nil {
		return storagepb.Code_CODE_OK, ""
	}
	code := storagepb.Code_CODE_UNAVAILABLE
	switch {
	case errors.Is(err, coord.ErrDiskFull):
		code = storagepb.Code_CODE_DISK_FULL
	case preemptionOf(err) != nil:
		code = storagepb.Code_CODE_OUTBID
	case missingKeysOf(err) != nil:
		code = storagepb.Code_CODE_MISSING_KEYS
	case errors.Is(err, coord.ErrLargeForRound):
		code = storagepb.Code_CODE_LARGE_FOR_ROUND
	case epochOf(err) != 0:
		code = storagepb.Code_CODE_STALE_RING
	case errors.Is(err, coord.ErrReplicaRejected) && errors.Is(err, coord.ErrReplicaUnavailable):
		code = storagepb.Code_CODE_NOT_READY
	case errors.Is(err, coord.ErrReplicaRejected):
		code = storagepb.Code_CODE_REJECTED
	case errors.Is(err, coord.ErrCorrupt):
		code = storagepb.Code_CODE_CORRUPT
	case errors.Is(err, coord.ErrSnapshotLost):
		code = storagepb.Code_CODE_SNAPSHOT_LOST
	}
	return code, strings.ToValidUTF8(convert.Shorten(err.Error(), maxErrorBytes), "")
}

// errorOf returns the error that a reply describes, nil for CODE_OK.
func errorOf(r *storagepb.Reply) error {
	var kinds []error
	switch r.Code {
	case storagepb.Code_CODE_OK:
		return nil
	case storagepb.Code_CODE_DISK_FULL:
		kinds = []error{coord.ErrDiskFull}
	case storagepb.Code_CODE_REJECTED:
		kinds = []error{coord.ErrReplicaRejected}
	case storagepb.Code_CODE_NOT_READY:
		kinds = []error{coord.ErrReplicaRejected, coord.ErrReplicaUnavailable}
	case storagepb.Code_CODE_OUTBID:
		return &coord.PreemptedError{Above: r.Above, Busy: r.Busy, Overdue: r.Overdue, KeyIndex: int(r.KeyIndex)}
	case storagepb.Code_CODE_MISSING_KEYS:
		return &coord.MissingKeysError{Keys: readNames(r.Missing)}
	case storagepb.Code_CODE_LARGE_FOR_ROUND:
		kinds = []error{coord.ErrLargeForRound}
	case storagepb.Code_CODE_STALE_RING:
		kinds = []error{&coord.StaleRingError{Epoch: r.Epoch}}
	case storagepb.Code_CODE_CORRUPT:
		kinds = []error{coord.ErrReplicaUnavailable, coord.ErrCorrupt}
	case storagepb.Code_CODE_SNAPSHOT_LOST:
		kinds = []error{coord.ErrReplicaUnavailable, coord.ErrSnapshotLost}
	default:
		kinds = []error{coord.ErrReplicaUnavailable}
	}
	text := kinds[0].Error()
	if r.Text != "" && utf8.ValidString(r.Text) {
		text = strings.Clone(r.Text)
	}
	return &callError{text: text, kinds: kinds}
}
