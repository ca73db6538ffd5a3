package ring

import (
	"crypto/sha256"
	"encoding/binary"
	"strconv"
)

// Token is a position on the ring. The ring covers the whole range of uint64 and wraps around.
type Token uint64

// The hash input is built in a stack buffer. tokenBuffer fits most keys, and tokenBufferLarge fits the
// longest valid input: 256 bytes of tenant and 1 KiB of key.
const (
	tokenBuffer      = 192
	tokenBufferLarge = 1536
)

// hashKey hashes tenant + ":" + key. It does not allocate for valid keys.
func hashKey(tenant, key string) Token {
	size := len(tenant) + 1 + len(key)
	if size <= tokenBuffer {
		var buf [tokenBuffer]byte
		return hash(appendParts(buf[:0], tenant, ":", key))
	}
	if size <= tokenBufferLarge {
		var buf [tokenBufferLarge]byte
		return hash(appendParts(buf[:0], tenant, ":", key))
	}
	return hash(appendParts(make([]byte, 0, size), tenant, ":", key))
}

// VnodeToken returns the token of virtual node i of a group, or of a storage node without
// a group, with i from 0: the same hash over name + "-vnode-" + i in decimal.
func VnodeToken(name string, i int) Token {
	var buf [tokenBufferLarge]byte
	return hash(strconv.AppendInt(appendParts(buf[:0], name, "-vnode-", ""), int64(i), 10))
}

func appendParts(b []byte, x, y, z string) []byte {
	b = append(b, x...)
	b = append(b, y...)
	return append(b, z...)
}

func hash(input []byte) Token {
	sum := sha256.Sum256(input)
	return Token(binary.BigEndian.Uint64(sum[:8]))
}
