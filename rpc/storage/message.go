package storage

import (
	"bytes"
	"math"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// readVersion decodes a received version into v. v then shares no memory with m, except for a value larger than
// stream.AliasBytes. The result aliased reports that exception.
func readVersion(v *coord.Version, m *storagepb.Version, shared *stream.Strings) (aliased bool, err error) {
	switch {
	case m.Timestamp <= 0:
		return false, corrupt("version timestamp is %d, want a positive one", m.Timestamp)
	case m.WriterId == "" || len(m.WriterId) > coord.MaxIDBytes:
		return false, corrupt("writer id is %d bytes, want 1 to %d",
			len(m.WriterId), coord.MaxIDBytes)
	case len(m.Clock) > coord.MaxClockEntries:
		return false, corrupt("clock has %d entries, want at most %d",
			len(m.Clock), coord.MaxClockEntries)
	case m.Tombstone && len(m.Value) > 0:
		return false, corrupt("tombstone has a value of %d bytes, want none", len(m.Value))
	case m.Expires != 0 && ((m.Expires <= m.Timestamp && len(m.History) == 0) || m.Tombstone):
		return false, corrupt("version expires at %d, written at %d, tombstone %t",
			m.Expires, m.Timestamp, m.Tombstone)
	case m.Stripped && (m.Expires == 0 || len(m.Value) > 0):
		return false, corrupt("stripped version expires at %d and has %d bytes, want an expiry and no value",
			m.Expires, len(m.Value))
	case m.Type > math.MaxUint8 || !coord.ValueType(m.Type).Known() || (m.Tombstone && m.Type != 0):
		return false, corrupt("version has type %d, tombstone %t", m.Type, m.Tombstone)
	case len(m.Lock) > 0 && len(m.History) == 0:
		return false, corrupt("version has a lock but no history")
	case len(m.Value) > coord.MaxValueBytes:
		return false, corrupt("value is %d bytes, want at most %d",
			len(m.Value), coord.MaxValueBytes)
	}
	*v = coord.Version{Head: coord.Head{
		Timestamp: m.Timestamp,
		Writer:    coord.Writer{ID: shared.Copy(m.WriterId), Incarnation: m.WriterIncarnation},
		Tombstone: m.Tombstone,
		Stripped:  m.Stripped,
		Expires:   m.Expires,
		Type:      coord.ValueType(m.Type),
	}}
	if len(m.Clock) > 0 {
		v.Clock = make(coord.Clock, len(m.Clock))
		for i, e := range m.Clock {
			if e.Id == "" || len(e.Id) > coord.MaxIDBytes || (i > 0 && m.Clock[i-1].Id >= e.Id) ||
				e.Counter < 0 || e.Updated > m.Timestamp {
				return false, corrupt("clock entry %d is out of order or range", i)
			}
			v.Clock[i] = coord.ClockEntry{ID: shared.Copy(e.Id), Counter: e.Counter, Updated: e.Updated}
		}
	}
	if len(m.History) > 0 {
		v.History, err = headcodec.DecodeHistory(m.History, m.Timestamp, func(id []byte) string { return string(id) })
		if err != nil {
			return false, err
		}
	}
	if len(m.Lock) > 0 {
		if v.Lock, err = headcodec.DecodeLock(m.Lock); err != nil {
			return false, err
		}
	}
	switch {
	case len(m.Value) > stream.AliasBytes:
		v.Value = m.Value[:len(m.Value):len(m.Value)]
		aliased = true
	case len(m.Value) > 0:
		v.Value = bytes.Clone(m.Value)
	}
	return aliased, nil
}

// versionMessage builds the message of a version. The memory is reused for the next version.
type versionMessage struct {
	version storagepb.Version
	entries []*storagepb.ClockEntry
	history []byte
	lock    []byte
}

// set fills the message, which is valid until the next call of set or clear.
func (o *versionMessage) set(h *coord.Head, value []byte) *storagepb.Version {
	for len(o.entries) < len(h.Clock) {
		o.entries = append(o.entries, new(storagepb.ClockEntry))
	}
	for i := range h.Clock {
		e := o.entries[i]
		e.Id = h.Clock[i].ID
		e.Counter = h.Clock[i].Counter
		e.Updated = h.Clock[i].Updated
	}
	o.version = storagepb.Version{
		Timestamp:         h.Timestamp,
		WriterId:          h.Writer.ID,
		WriterIncarnation: h.Writer.Incarnation,
		Clock:             o.entries[:len(h.Clock)],
		Tombstone:         h.Tombstone,
		Stripped:          h.Stripped,
		Expires:           h.Expires,
		Type:              uint32(h.Type),
		Value:             value,
	}
	if h.History != nil {
		o.history = headcodec.AppendHistory(o.history[:0], h.History)
		o.version.History = o.history
	}
	if h.Lock != nil {
		o.lock = headcodec.AppendLock(o.lock[:0], h.Lock)
		o.version.Lock = o.lock
	}
	return &o.version
}

// clear drops the reference to the value.
func (o *versionMessage) clear() { o.version.Value = nil }

func positionMessage(p *coord.Position) *storagepb.Position {
	if p == nil {
		return nil
	}
	return &storagepb.Position{Token: uint64(p.Token), Keyspace: p.Keyspace, Key: p.Key}
}

func readPosition(m *storagepb.Position) *coord.Position {
	if m == nil {
		return nil
	}
	return &coord.Position{Token: ring.Token(m.Token), Keyspace: m.Keyspace, Key: m.Key}
}

func leaseMessage(l *coord.LeaseState) *storagepb.Lease {
	if l == nil {
		return nil
	}
	return &storagepb.Lease{Holder: l.Holder, Value: l.Value, FencingToken: l.Token, Left: int64(l.Left)}
}

func readLease(m *storagepb.Lease) *coord.LeaseState {
	if m == nil {
		return nil
	}
	return &coord.LeaseState{
		Holder: strings.Clone(m.Holder), Value: strings.Clone(m.Value),
		Token: m.FencingToken, Left: time.Duration(m.Left),
	}
}

func momentMessage(m coord.Moment) *storagepb.Moment {
	if m == (coord.Moment{}) {
		return nil
	}
	return &storagepb.Moment{Incarnation: m.Incarnation, Clock: int64(m.Clock)}
}

func readMoment(m *storagepb.Moment) coord.Moment {
	return coord.Moment{Incarnation: m.GetIncarnation(), Clock: time.Duration(m.GetClock())}
}

func spanMessage(s ring.Span) *storagepb.Span {
	return &storagepb.Span{First: uint64(s.First), Last: uint64(s.Last)}
}

// readSpan decodes a token range. A nil message stands for all tokens.
func readSpan(m *storagepb.Span) ring.Span {
	if m == nil {
		return ring.Everything()
	}
	return ring.Span{First: ring.Token(m.First), Last: ring.Token(m.Last)}
}

func lowWaterMarkMessage(m coord.LowWaterMark) *storagepb.LowWaterMark {
	return &storagepb.LowWaterMark{Range: uint32(m.Range), Timestamp: m.Timestamp}
}

// readLowWaterMark decodes a low-water mark, so that an invalid range stays invalid.
func readLowWaterMark(m *storagepb.LowWaterMark) coord.LowWaterMark {
	return coord.LowWaterMark{Range: uint16(min(m.Range, math.MaxUint16)), Timestamp: m.Timestamp}
}

// readLowWaterMarks decodes the low-water marks of a node, which must be fit to raise those of another.
func readLowWaterMarks(messages []*storagepb.LowWaterMark) ([]coord.LowWaterMark, error) {
	marks := convert.Each(messages, readLowWaterMark)
	if err := (coord.LowWaterMarksRequest{Raise: marks}).Check(); err != nil {
		return nil, corrupt("%v", err)
	}
	return marks, nil
}

// checksumsMessage encodes checksums. Each keyspace is named once, and then referred to by index.
func checksumsMessage(req coord.ChecksumRequest, checksums []coord.SpanChecksums) *storagepb.ChecksumsResponse {
	resp := &storagepb.ChecksumsResponse{Checksums: make([]*storagepb.SpanChecksums, len(checksums))}
	index := make(map[string]uint32)
	for i, span := range checksums {
		m := &storagepb.SpanChecksums{
			Keyspace: make([]uint32, len(span)), Keys: make([]int64, len(span)), Checksum: make([]uint64, len(span)),
		}
		for j, s := range span {
			at, ok := index[s.Keyspace]
			if !ok {
				at = uint32(len(resp.Keyspaces))
				index[s.Keyspace] = at
				resp.Keyspaces = append(resp.Keyspaces, s.Keyspace)
			}
			m.Keyspace[j] = at
			m.Keys[j] = s.Keys
			m.Checksum[j] = s.Checksum
			if req.Sizes {
				m.Bytes = append(m.Bytes, s.Bytes)
				m.DiskBytes = append(m.DiskBytes, s.DiskBytes)
			}
		}
		resp.Checksums[i] = m
	}
	return resp
}

// readChecksums decodes the response to a checksum request.
func readChecksums(req coord.ChecksumRequest, resp *storagepb.ChecksumsResponse) ([]coord.SpanChecksums, error) {
	spans := len(req.Spans)
	if n := len(resp.Checksums); n > spans || n < min(spans, 1) {
		return nil, corrupt("checksums of %d spans, want 1 to %d", n, spans)
	}
	names := convert.Each(resp.Keyspaces, strings.Clone) // A name must not keep the whole response in memory.
	checksums := make([]coord.SpanChecksums, len(resp.Checksums))
	for i, m := range resp.Checksums {
		if len(m.Keyspace) != len(m.Keys) || len(m.Keyspace) != len(m.Checksum) {
			return nil, corrupt("span %d has %d keyspaces, %d counts and %d checksums",
				i, len(m.Keyspace), len(m.Keys), len(m.Checksum))
		}
		checksums[i] = make(coord.SpanChecksums, len(m.Keyspace))
		for j, at := range m.Keyspace {
			if uint64(at) >= uint64(len(names)) {
				return nil, corrupt("span %d has keyspace %d of %d", i, at, len(names))
			}
			checksums[i][j] = coord.KeyspaceChecksum{Keyspace: names[at], Keys: m.Keys[j], Checksum: m.Checksum[j]}
			if j < len(m.Bytes) && j < len(m.DiskBytes) {
				checksums[i][j].Bytes = m.Bytes[j]
				checksums[i][j].DiskBytes = m.DiskBytes[j]
			}
		}
	}
	return checksums, nil
}

func markMessage(m coord.NodeMark) *storagepb.NodeMark {
	return &storagepb.NodeMark{Snapshot: uint64(m.Snapshot), At: momentMessage(m.At)}
}

func readMark(m *storagepb.NodeMark) coord.NodeMark {
	return coord.NodeMark{Snapshot: coord.SnapshotID(m.GetSnapshot()), At: readMoment(m.GetAt())}
}
