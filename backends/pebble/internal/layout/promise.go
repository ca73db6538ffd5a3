package layout

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
	"github.com/pairdb/coordinator/ring"
)

// promiseFormat is the first byte of a multi-key promise. A new format gets a new first byte.
const promiseFormat = 1

// AppendPromise appends the stored form of a multi-key promise:
//
//	format (1 byte) | epoch | timestamp | incarnation | size of the writer's id | id | keyspace | NUL | keys
//
// Integers are unsigned varints. Each key is its token (8 bytes, big-endian), its name, and a NUL.
func AppendPromise(dst []byte, p *acceptor.MultiKeyPromise) []byte {
	writer := &p.Ballot.Writer
	dst = append(dst, promiseFormat)
	for _, field := range [...]uint64{p.Epoch, uint64(p.Ballot.Timestamp), writer.Incarnation, uint64(len(writer.ID))} {
		dst = binary.AppendUvarint(dst, field)
	}
	dst = append(dst, writer.ID...)
	dst = append(dst, p.Keyspace...)
	dst = append(dst, 0)

	for i := range p.Keys {
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.Keys[i].Token))
		dst = append(dst, p.Keys[i].Key...)
		dst = append(dst, 0)
	}
	return dst
}

// DecodePromise is the inverse of AppendPromise. The result shares no memory with b. An error wraps coord.ErrCorrupt.
func DecodePromise(b []byte) (*acceptor.MultiKeyPromise, error) {
	malformed := func(part string) error { return fmt.Errorf("decode promise: %w: %s", coord.ErrCorrupt, part) }
	if len(b) == 0 || b[0] != promiseFormat {
		return nil, malformed("unknown format")
	}
	b = b[1:]

	var epoch, timestamp, incarnation, idBytes uint64
	for _, field := range [...]*uint64{&epoch, &timestamp, &incarnation, &idBytes} {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return nil, malformed("ballot")
		}
		*field = v
		b = b[n:]
	}
	if idBytes > uint64(len(b)) {
		return nil, malformed("writer")
	}
	writer := coord.Writer{ID: string(b[:idBytes]), Incarnation: incarnation}
	p := &acceptor.MultiKeyPromise{Epoch: epoch, Ballot: coord.Ballot{Timestamp: int64(timestamp), Writer: writer}}

	keyspace, b, _ := bytes.Cut(b[idBytes:], []byte{0})
	p.Keyspace = string(keyspace)
	const tokenBytes = 8
	for len(b) > tokenBytes {
		name, rest, ends := bytes.Cut(b[tokenBytes:], []byte{0})
		if !ends {
			break
		}
		p.Keys = append(p.Keys, coord.RoundKey{Token: ring.Token(binary.BigEndian.Uint64(b)), Key: string(name)})
		b = rest
	}
	if len(b) > 0 || len(p.Keys) == 0 {
		return nil, malformed("keys")
	}
	return p, nil
}
