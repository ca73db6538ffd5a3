package coord

import (
	"context"
	"fmt"
)

// Asker is the role of a storage node that serves requests, which are all calls but those on keys (see KeyServer).
type Asker interface {
	// Ask serves a request, and returns its response, of the type that the request names. The function Ask keeps
	// that type. The caller owns the response, which is meaningless after an error.
	// A request may outlast its call if ctx ends, so the caller must not change what the request points to.
	// The errors are those of Call.Err, and those that the request names.
	Ask(context.Context, Header, NodeRequest) (any, error)
}

// Ask sends a request to a node, and returns the response, or else the zero value and an error.
func Ask[Response any](ctx context.Context, node Asker, h Header, req Request[Response]) (Response, error) {
	var none Response
	result, err := node.Ask(ctx, h, req)
	if err != nil {
		return none, err
	}
	resp, ok := result.(Response)
	if !ok {
		return none, Invariant("the response to a %T is a %T", req, result)
	}
	return resp, nil
}

// NodeRequest is a request to a storage node: a struct that embeds returns, and is passed by value.
type NodeRequest interface {
	// Check returns an error that wraps ErrReplicaRejected and ErrInvalidRequest if the request is malformed.
	Check() error
}

// Request is a NodeRequest whose response has a known type.
type Request[Response any] interface {
	NodeRequest
	respondsWith(Response)
}

// returns ties the request that embeds it to the type of its response.
type returns[Response any] struct{}

func (returns[Response]) respondsWith(Response) {}

// Check accepts all arguments. A request with rules has its own method.
func (returns[Response]) Check() error { return nil }

// Done is the response that only confirms a request.
type Done struct{}

// malformed returns the error of NodeRequest.Check.
func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %w: %s", ErrReplicaRejected, ErrInvalidRequest, fmt.Sprintf(format, args...))
}

// checkCount rejects a request with too many of something.
func checkCount(what string, count, most int) error {
	if count > most {
		return malformed("%d %s, want at most %d", count, what, most)
	}
	return nil
}

// Header has the fencing tokens of a request: what the caller knows of the ring, and of the node's disk.
type Header struct {
	// Epoch is the epoch of the caller's ring, or 0 for any. A node with a higher epoch returns a *StaleRingError.
	// The response includes the effects of all calls with lower epochs, and no such call takes effect afterwards.
	Epoch uint64
	// Generation is the highest known counter of the node's disk (see RaiseGenerationRequest). A node whose counter
	// is lower runs on an outdated copy of the disk, and returns an *OlderDiskError.
	Generation uint64
}

// Fencing says which fields of a Header apply to a request. A node ignores the others.
type Fencing struct{ Epoch, Generation bool }

// FencingOf returns the fencing of a request. Both fields apply, unless this list has a reason against it.
func FencingOf(req NodeRequest) Fencing {
	switch req.(type) {
	case DescribeRequest, CatalogRequest, CatalogSummaryRequest:
		return Fencing{} // They are how a coordinator learns that its ring, or the disk, is outdated.
	case ClearRequest, RaiseGenerationRequest:
		return Fencing{} // They end a disk's time as an outdated copy, and have the generation as an argument.
	case ReleaseRequest, CloseSnapshotRequest, EndClaimsRequest, EndWalkRequest:
		return Fencing{} // They free what an earlier request has taken, whatever has changed since.
	case SizesRequest, StripRequest:
		return Fencing{} // They are no vote, and change no version.
	case HideRequest:
		return Fencing{} // A settled version stays settled, under every ring and on every disk.
	case SnapshotRequest, WalkRequest:
		return Fencing{Generation: true} // A snapshot keeps its keys when the ring changes.
	case ChangesRequest:
		return Fencing{Generation: true} // A watch reads a former replica's log to its end, which names the epoch.
	case EraseRequest:
		return Fencing{Generation: true} // A value is dead under every ring.
	case PruneRequest:
		return Fencing{Generation: true} // It identifies its whole topology, of which the epoch is a part.
	}
	return Fencing{Epoch: true, Generation: true}
}

// Apply returns the header without the fields that do not apply.
func (f Fencing) Apply(h Header) Header {
	if !f.Epoch {
		h.Epoch = 0
	}
	if !f.Generation {
		h.Generation = 0
	}
	return h
}
