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
	p.responseBytes = ReceiptBytes
	p.valueBytes = RememberedBytes
	content := &pb.TransactRequest{Compare: req.Compare, Then: req.Then, Otherwise: req.Otherwise}
	return Remember[pb.TransactResponse](&p.Transaction, content)
}

// messageOf is a pointer to the message M.
type messageOf[M any] interface {
	*M
	proto.Message
}

// Remember makes a transaction store its response, which is a *Response or a rejection, in its receipt.
// content has the fields of the request that every retry repeats.
func Remember[Response any, Pointer messageOf[Response]](
	t *entry.Transaction, content interface{ MarshalVT() ([]byte, error) },
) error {
	// MarshalVT always gives the same bytes, unlike proto.Marshal, so a retry of the request gets the same hash.
	encoded, err := content.MarshalVT()
	if err != nil {
		return fmt.Errorf("fingerprint the request: %w", err)
	}
	sum := sha256.Sum256(encoded)
	t.Fingerprint = coord.Fingerprint(sum[:16])
	t.Encode = encode
	t.Decode = func(b []byte) (any, error) { return decode(b, Pointer(new(Response))) }
	return nil
}

func encode(response any) []byte {
	m, ok := response.(proto.Message)
	if !ok {
		return append([]byte{storedRejection}, entry.EncodeResponse(response)...)
	}
	b, err := proto.MarshalOptions{}.MarshalAppend([]byte{storedResponse}, m)
	if err != nil {
		return nil // decode reports an empty response as corrupt.
	}
	return b
}

func decode(b []byte, m proto.Message) (any, error) {
	switch {
	case len(b) > 0 && b[0] == storedRejection:
		return entry.DecodeResponse(b[1:])
	case len(b) > 0 && b[0] == storedResponse && proto.Unmarshal(b[1:], m) == nil:
		return m, nil
	}
	return nil, coord.ErrCorrupt
}
