// Package codec encodes and decodes gRPC messages with generated code, without reflection and with few copies.
//
// The command "go test ./rpc/storage ./rpc/grpcapi" tests this package.
package codec

import (
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

// pool has more sizes than gRPC's default pool, which clears a buffer of 1 MiB for each message above 32 KiB.
var pool = mem.NewTieredBufferPool(256, 4<<10, 16<<10, 32<<10, 64<<10, 256<<10, 1<<20)

// Message is a message with generated code. The strings and bytes of a decoded message refer to the input.
type Message interface {
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
	UnmarshalVTUnsafe([]byte) error
}

// Inbound receives a message whose fields refer to gRPC's buffer. The receiver copies the fields that must last, and
// then calls Free.
type Inbound struct {
	Message Message
	buffer  mem.Buffer
}

// Free returns the buffer to gRPC. The fields of the message are invalid afterwards.
func (in *Inbound) Free() {
	if in.buffer != nil {
		in.buffer.Free()
		in.buffer = nil
	}
}

// Detach keeps Free from returning the message's buffer to gRPC for reuse. A receiver that keeps a reference into the
// buffer must call Detach.
func (in *Inbound) Detach() { in.buffer = nil }

// Tolerant receives a Message or an *Inbound. If the message cannot be decoded, receiving succeeds and Fault is set.
// Without Tolerant, gRPC would respond with INTERNAL, although the sender has made the mistake.
type Tolerant struct {
	Message any
	// Check validates the encoded Message before decoding. Check may be nil.
	Check func([]byte) error
	Fault error
}

// Encoded is an encoded message, which can be sent once.
type Encoded struct{ data mem.BufferSlice }

// Encode encodes m. The caller may change m afterwards.
func (e *Encoded) Encode(m Message) (err error) {
	e.data, err = marshal(m)
	return err
}

// Codec uses the generated code of a Message, and leaves all other messages (reflection, health) to gRPC's own codec.
type Codec struct {
	standard encoding.CodecV2
}

// New returns a codec.
func New() Codec { return Codec{standard: encoding.GetCodecV2(proto.Name)} }

// Name returns the content subtype, which is the same as for gRPC's own codec.
func (Codec) Name() string { return proto.Name }

// Marshal encodes v into one buffer. Large buffers are from a pool.
func (c Codec) Marshal(v any) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case *Encoded:
		data := m.data
		m.data = nil
		return data, nil
	case Message:
		return marshal(m)
	}
	return c.standard.Marshal(v)
}

func marshal(m Message) (mem.BufferSlice, error) {
	size := m.SizeVT()
	if mem.IsBelowBufferPoolingThreshold(size) {
		buf := make([]byte, size)
		if _, err := m.MarshalToSizedBufferVT(buf); err != nil {
			return nil, err
		}
		return mem.BufferSlice{mem.SliceBuffer(buf)}, nil
	}
	buf := pool.Get(size)
	if _, err := m.MarshalToSizedBufferVT((*buf)[:size]); err != nil {
		pool.Put(buf)
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(buf, pool)}, nil
}

// Unmarshal decodes a message. The fields of an *Inbound refer to gRPC's buffer. The fields of a Message refer to
// memory that gRPC does not use again.
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	if m, ok := v.(*Tolerant); ok {
		m.Fault = c.unmarshal(data, m.Message, m.Check)
		return nil
	}
	return c.unmarshal(data, v, nil)
}

func (c Codec) unmarshal(data mem.BufferSlice, v any, check func([]byte) error) error {
	var raw []byte
	var message Message
	switch m := v.(type) {
	case *Inbound:
		m.Free()
		m.buffer = data.MaterializeToBuffer(pool)
		raw = m.buffer.ReadOnlyData()
		message = m.Message
	case Message:
		raw = own(data)
		message = m
	default:
		return c.standard.Unmarshal(data, v)
	}
	if check != nil {
		if err := check(raw); err != nil {
			return err
		}
	}
	return message.UnmarshalVTUnsafe(raw)
}

// own returns data in memory that gRPC does not use again. A small message is a single
// plain slice, which does not belong to a pool and needs no copy.
func own(data mem.BufferSlice) []byte {
	if len(data) == 1 {
		if plain, ok := data[0].(mem.SliceBuffer); ok {
			return plain
		}
	}
	return data.Materialize()
}
