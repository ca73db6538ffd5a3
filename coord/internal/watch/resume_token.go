package watch

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// A resume token contains the position in the log of each storage node:
//
//	format (1) | keyspace (8 bytes) | epoch | number of logs | each: disk (8 bytes), position, 1 if done
//
// A stream over many tenants also names the cluster, because a keyspace is unique only within one:
//
//	format (2) | cluster (8 bytes) | a token of format 1
//
// Numbers without a size are varints. Clusters, keyspaces and disks are the first bytes of a hash.
// A token without logs names only its keyspace, and resumes with a listing.
const (
	tokenFormat        = 1
	clusterTokenFormat = 2
)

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

// listingToken returns the token of a keyspace without any log.
func listingToken(keyspace string) []byte { return new(follower).appendToken(nil, keyspace) }

// withCluster returns a token of tokenFormat in clusterTokenFormat.
func withCluster(token []byte, cluster string) []byte {
	named := append(make([]byte, 0, 9+len(token)), clusterTokenFormat)
	named = binary.BigEndian.AppendUint64(named, diskKey(cluster))
	return append(named, token...)
}

var errToken = errors.New("it was not returned by a watch")

// resumeToken is a decoded token.
type resumeToken struct {
	cluster  uint64 // cluster is the hash of the cluster's id, or 0 if the token names none.
	keyspace uint64
	checkpoint
	plain []byte // plain is the token in tokenFormat.
}

// parseToken decodes a token of either format, or fails with errToken.
func parseToken(token []byte) (t resumeToken, err error) {
	if len(token) >= 9 && token[0] == clusterTokenFormat {
		t.cluster = binary.BigEndian.Uint64(token[1:])
		token = token[9:]
	}
	if len(token) < 9 || token[0] != tokenFormat {
		return t, errToken
	}
	t.plain = token
	t.keyspace = binary.BigEndian.Uint64(token[1:])

	rest := token[9:]
	number := func() uint64 {
		value, n := binary.Uvarint(rest)
		if n <= 0 {
			err = errToken
			return 0
		}
		rest = rest[n:]
		return value
	}
	t.epoch = number()
	for logs := number(); logs > 0; logs-- {
		if len(rest) < 10 {
			return t, errToken
		}
		id := binary.BigEndian.Uint64(rest)
		rest = rest[8:]
		at := number()
		if len(rest) == 0 || at == 0 {
			return t, errToken
		}
		t.logs = append(t.logs, logPosition{id: id, at: at, done: rest[0] == 1})
		rest = rest[1:]
	}
	if len(rest) != 0 {
		return t, errToken
	}
	return t, err
}

// resume returns the state of a watch that continues after the token. The result is nil if the watch must begin with a
// listing: the token has no log, or belongs to another keyspace, such as that of a deleted tenant with the same id.
func (t *resumeToken) resume(keyspace string) *follower {
	if t.keyspace != diskKey(keyspace) || len(t.logs) == 0 {
		return nil
	}
	f := &follower{epoch: t.epoch, logs: map[uint64]*followedLog{}, token: t.plain, settled: t.plain}
	for _, l := range t.logs {
		f.logs[l.id] = &followedLog{at: l.at, settled: l.at, done: l.done}
	}
	return f
}

// keyspaceAmong returns the token's keyspace if it is that of a record's tenant, or of one of its predecessors in the
// same cluster. Otherwise the result is "".
func (t *resumeToken) keyspaceAmong(r coord.TenantRecord, cluster string) string {
	if r.ID == "" || (t.cluster != 0 && t.cluster != diskKey(cluster)) {
		return ""
	}
	for older := range r.Generation + 1 {
		if keyspace := coord.TenantKeyspace(r.ID, r.Generation-older); diskKey(keyspace) == t.keyspace {
			return keyspace
		}
	}
	return ""
}
