package watch

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// A resume token contains the position in the log of each storage node:
//
//	format (1) | keyspace (8 bytes) | epoch | number of logs | each: disk (8 bytes), position, 1 if done
//
// Numbers without a size are varints. Keyspaces and disks are the first bytes of a hash.
const tokenFormat = 1

// diskKey hashes the UUID of a storage node's disk. The hash names the node's change log in maps and resume tokens.
func diskKey(uuid string) uint64 {
	sum := sha256.Sum256([]byte(uuid))
	return binary.BigEndian.Uint64(sum[:])
}

func (f *follower) appendToken(dst []byte, keyspace string) []byte {
	dst = append(slices.Grow(dst, 20*(1+len(f.logs))), tokenFormat) // A header or a log takes about 20 bytes at most.
	if f.keyspace == 0 {
		f.keyspace = diskKey(keyspace)
	}
	dst = binary.BigEndian.AppendUint64(dst, f.keyspace)
	dst = binary.AppendUvarint(dst, f.epoch)
	logs := f.logs
	// With a quorum of 1, a joining node may hold the only copy of a version that the watch has missed. The token omits
	// that node's change log, so that a resumed watch lists all keys again once the node has joined (follower.follow).
	if f.alone {
		logs = maps.Clone(logs)
		maps.DeleteFunc(logs, func(_ uint64, l *followedLog) bool { return l.joining })
	}
	dst = binary.AppendUvarint(dst, uint64(len(logs)))
	for id, l := range logs {
		dst = binary.BigEndian.AppendUint64(dst, id)
		dst = binary.AppendUvarint(dst, l.settled)
		done := byte(0)
		if l.done {
			done = 1
		}
		dst = append(dst, done)
	}
	return dst
}

var errToken = errors.New("it was not returned by a watch")

// resume returns the state of a watch that continues after a resume token. The result is nil if the token belongs to
// the keyspace of a deleted tenant with the same id.
func resume(token []byte, keyspace string) (*follower, error) {
	fault := fmt.Errorf("%w: resume token: %w", coord.ErrInvalidRequest, errToken)
	if len(token) < 9 || token[0] != tokenFormat {
		return nil, fault
	}
	f := &follower{logs: map[uint64]*followedLog{}, token: token, settled: token}
	same := binary.BigEndian.Uint64(token[1:]) == diskKey(keyspace)
	rest := token[9:]
	number := func() (value uint64) {
		value, n := binary.Uvarint(rest)
		if n <= 0 {
			rest = nil
			return 0
		}
		rest = rest[n:]
		return value
	}
	f.epoch = number()
	for logs := number(); logs > 0; logs-- {
		if len(rest) < 10 {
			return nil, fault
		}
		id := binary.BigEndian.Uint64(rest)
		rest = rest[8:]
		at := number()
		if len(rest) == 0 || at == 0 {
			return nil, fault
		}
		f.logs[id] = &followedLog{at: at, settled: at, done: rest[0] == 1}
		rest = rest[1:]
	}
	if len(rest) != 0 {
		return nil, fault
	}
	if !same {
		return nil, nil
	}
	return f, nil
}
