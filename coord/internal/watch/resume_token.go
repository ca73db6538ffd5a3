package watch

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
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

// checkpoint is how far a watch had read the logs at one time. It is the content of a resume token.
type checkpoint struct {
	epoch uint64
	logs  []logPosition
}

// logPosition is a checkpoint's copy of a followedLog.
type logPosition struct {
	id, at uint64
	done   bool
}

// noteCheckpoint sets sealedAt to how far the logs have been read.
func (f *follower) noteCheckpoint() {
	logs := f.sealedAt.logs[:0]
	for id, l := range f.logs {
		// With a quorum of 1, a joining node may hold the only copy of a version that the watch has missed. The token
		// omits that node's log, so that a resumed watch lists all keys again once the node has joined (see follow).
		if !f.alone || !l.joining {
			logs = append(logs, logPosition{id: id, at: l.at, done: l.done})
		}
	}
	// A token that differs from the last one must mean progress, so the order of the map must not show.
	slices.SortFunc(logs, func(a, b logPosition) int { return cmp.Compare(a.id, b.id) })
	f.sealedAt = checkpoint{epoch: f.epoch, logs: logs}
}

// appendToken appends the resume token for sealedAt.
func (f *follower) appendToken(dst []byte, keyspace string) []byte {
	logs := f.sealedAt.logs
	dst = append(slices.Grow(dst, 20*(1+len(logs))), tokenFormat) // A header or a log takes about 20 bytes at most.
	if f.keyspace == 0 {
		f.keyspace = diskKey(keyspace)
	}
	dst = binary.BigEndian.AppendUint64(dst, f.keyspace)
	dst = binary.AppendUvarint(dst, f.sealedAt.epoch)
	dst = binary.AppendUvarint(dst, uint64(len(logs)))
	for _, l := range logs {
		dst = binary.BigEndian.AppendUint64(dst, l.id)
		dst = binary.AppendUvarint(dst, l.at)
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
