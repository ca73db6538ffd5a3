package storage

import (
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// maxNamesBytes limits the keys of one promise in a response. A recovery that begins with only some of them is told
// the next ones as missing.
const maxNamesBytes = 2 << 20

func readPromises(_ coord.PromisesRequest, resp *storagepb.OpenPromisesResponse) (coord.OpenPromises, error) {
	open := coord.OpenPromises{Count: int(resp.Count)}
	for _, m := range resp.Overdue {
		if len(m.Keys) == 0 {
			return coord.OpenPromises{}, corrupt("a promise has no keys")
		}
		open.Overdue = append(open.Overdue, coord.PromisedKeys{
			Keyspace: strings.Clone(m.Keyspace), Keys: readNames(m.Keys), Timestamp: m.Timestamp,
		})
	}
	return open, nil
}

func promisesMessage(_ coord.PromisesRequest, open coord.OpenPromises) *storagepb.OpenPromisesResponse {
	resp := &storagepb.OpenPromisesResponse{Count: uint32(open.Count)}
	for _, p := range open.Overdue {
		resp.Overdue = append(resp.Overdue, &storagepb.PromisedKeys{
			Keyspace: p.Keyspace, Keys: namesMessage(p.Keys), Timestamp: p.Timestamp,
		})
	}
	return resp
}

// namesMessage encodes the first keys, up to about maxNamesBytes, without versions.
func namesMessage(keys []coord.RoundKey) (names []*storagepb.RoundKey) {
	for bytes := 0; len(keys) > 0 && bytes < maxNamesBytes; keys = keys[1:] {
		names = append(names, &storagepb.RoundKey{Token: uint64(keys[0].Token), Key: keys[0].Key})
		bytes += stream.OperationBytes + len(keys[0].Key)
	}
	return names
}

// readNames decodes keys without versions. The result shares no memory with the message.
func readNames(names []*storagepb.RoundKey) []coord.RoundKey {
	keys := make([]coord.RoundKey, len(names))
	for i, m := range names {
		keys[i] = coord.RoundKey{Token: ring.Token(m.Token), Key: strings.Clone(m.Key)}
	}
	return keys
}
