package steps

import (
	"crypto/sha256"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

// The first byte of a response that is stored under an idempotency key says whether the transaction was rejected.
const (
	storedResponse = iota + 1
	storedRejection
)

// makeIdempotent makes a request with an idempotency key take effect at most once.
func (p *Program) makeIdempotent(req *pb.TransactRequest) error {
	p.IdempotencyKey = req.IdempotencyKey
	p.Stamp = coord.Stamp(req.StampMs)
	if p.IdempotencyKey == "" || !p.MayWrite() {
		return nil
	}
	// MarshalVT always gives the same bytes, unlike proto.Marshal, so a retry of the request gets the same hash.
	content, err := (&pb.TransactRequest{Compare: req.Compare, Then: req.Then, Otherwise: req.Otherwise}).MarshalVT()
	if err != nil {
		return fmt.Errorf("fingerprint the request: %w", err)
	}
	sum := sha256.Sum256(content)
	p.Fingerprint = coord.Fingerprint(sum[:16])
	p.Encode = encode
	p.Decode = decode
	p.responseBytes = coord.MaxReceiptBytes
	p.valueBytes = rememberedBytes
	return nil
}

func encode(response any) []byte {
	m, ok := response.(*pb.TransactResponse)
	if !ok {
		return append([]byte{storedRejection}, entry.EncodeResponse(response)...)
	}
	b, err := proto.MarshalOptions{}.MarshalAppend([]byte{storedResponse}, m)
	if err != nil {
		return nil // decode reports an empty response as corrupt.
	}
	return b
}

func decode(b []byte) (any, error) {
	m := new(pb.TransactResponse)
	switch {
	case len(b) > 0 && b[0] == storedRejection:
		return entry.DecodeResponse(b[1:])
	case len(b) > 0 && b[0] == storedResponse && proto.Unmarshal(b[1:], m) == nil:
		return m, nil
	}
	return nil, coord.ErrCorrupt
}
