package storage

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// FuzzReadChecksums reads whatever a node may answer.
func FuzzReadChecksums(f *testing.F) {
	checksums := []coord.SpanChecksums{
		{{Keyspace: "a", Keys: 1, Checksum: 2}, {Keyspace: "b\x011", Keys: 3, Checksum: 4}},
		{},
		{{Keyspace: "a", Keys: 5, Checksum: 6}},
	}
	raw, err := checksumsMessage(coord.ChecksumRequest{}, checksums).MarshalVT()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(raw, 3)
	f.Add([]byte{}, 0)
	f.Add(raw[:len(raw)-2], 3)
	f.Fuzz(func(t *testing.T, raw []byte, spans int) {
		resp := new(storagepb.ChecksumsResponse)
		if spans < 0 || spans > coord.MaxChecksumSpans || resp.UnmarshalVTUnsafe(raw) != nil {
			return
		}
		req := coord.ChecksumRequest{Spans: make([]ring.Span, min(max(spans, 0), coord.MaxChecksumSpans))}
		got, err := readChecksums(req, resp)
		if err != nil {
			return
		}
		if len(got) > spans || len(got) < min(spans, 1) {
			t.Fatalf("read %d spans, want 1 to %d", len(got), spans)
		}
		again, err := readChecksums(req, checksumsMessage(req, got))
		if err != nil {
			t.Fatal(err)
		}
		for i := range got {
			if !slices.Equal(got[i], again[i]) {
				t.Fatalf("span %d: read %v, written and read again %v", i, got[i], again[i])
			}
		}
	})
}

// FuzzReadLowWaterMarks reads whatever a node, or a coordinator, may say of low-water marks.
func FuzzReadLowWaterMarks(f *testing.F) {
	for _, m := range []*storagepb.FloorsResponse{
		{},
		{
			LowWaterMarks: convert.Each([]coord.LowWaterMark{
				{Range: 1, Timestamp: 2}, {Range: 4095, Timestamp: 1 << 62},
			}, lowWaterMarkMessage),
		},
		{LowWaterMarks: []*storagepb.LowWaterMark{{Range: 4096, Timestamp: 1}}},
		{LowWaterMarks: []*storagepb.LowWaterMark{{Range: 1, Timestamp: -1}}},
	} {
		raw, err := m.MarshalVT()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		resp := new(storagepb.FloorsResponse)
		if resp.UnmarshalVTUnsafe(raw) != nil {
			return
		}
		marks, err := readLowWaterMarks(resp.LowWaterMarks)
		if err != nil {
			return
		}
		for _, mark := range marks {
			if mark.Range >= 1<<coord.RangeBits || mark.Timestamp <= 0 {
				t.Fatalf("read low-water mark %d of range %d", mark.Timestamp, mark.Range)
			}
		}
		again, err := readLowWaterMarks(convert.Each(marks, lowWaterMarkMessage))
		if err != nil || !slices.Equal(again, marks) {
			t.Fatalf("read %v, written and read again %v, %v", marks, again, err)
		}
	})
}

// Every version that is accepted is valid.
func FuzzVersion(f *testing.F) {
	v := coord.Version{
		Head: coord.Head{
			Timestamp: 5,
			Writer:    coord.Writer{ID: "c", Incarnation: 1},
			Clock:     coord.Clock{{ID: "c", Counter: 1, Updated: 1}, {ID: "d", Counter: 2, Updated: 2}},
		},
		Value: []byte("v"),
	}
	raw, err := new(versionMessage).set(&v.Head, v.Value).MarshalVT()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(raw)
	f.Fuzz(func(t *testing.T, raw []byte) {
		m := new(storagepb.Version)
		if m.UnmarshalVTUnsafe(raw) != nil {
			return
		}
		var got coord.Version
		if _, err := readVersion(&got, m, new(stream.Strings)); err != nil {
			return
		}
		if got.Timestamp == 0 || got.Writer.ID == "" {
			t.Errorf("version %+v is taken", got.Head)
		}
		var again coord.Version
		_, err := readVersion(&again, new(versionMessage).set(&got.Head, got.Value), new(stream.Strings))
		if err != nil || again.Compare(&got.Head) != 0 {
			t.Errorf("%+v comes back as %+v, %v", got.Head, again.Head, err)
		}
	})
}

// FuzzOperation decodes any operation that a node may be sent. What it accepts is
// within the limits.
func FuzzOperation(f *testing.F) {
	b := new(batch)
	for _, kind := range []coord.CallKind{coord.CallHead, coord.CallApply, coord.CallDrop} {
		b.add(1, budgetCalls(kind, 1)[0], time.Minute, false)
	}
	for _, op := range b.message.Operations {
		raw, err := op.MarshalVT()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		op := new(storagepb.Operation)
		if op.UnmarshalVTUnsafe(raw) != nil {
			return
		}
		var task task
		if _, err := task.read(op, new(stream.Strings), time.Now()); err != nil {
			return
		}
		if c := &task.call; len(c.Key) > coord.MaxKeyBytes || (c.Kind == coord.CallApply && c.Version.Timestamp <= 0) {
			t.Errorf("accepted %+v", c)
		}
	})
}

// FuzzReply decodes any reply that a coordinator may receive.
func FuzzReply(f *testing.F) {
	for _, reply := range []*storagepb.Reply{
		{Id: 1, Held: new(versionMessage).set(&coord.Head{Timestamp: 5, Writer: coord.Writer{ID: "c"}}, []byte("v"))},
		{Id: 1, Failure: &storagepb.Failure{StaleEpoch: 7, Text: "stale"}},
	} {
		raw, err := reply.MarshalVT()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		reply := new(storagepb.Reply)
		if reply.UnmarshalVTUnsafe(raw) != nil {
			return
		}
		l := testLink()
		call := budgetCalls(coord.CallRead, 1)[0]
		l.finish(call, reply, new(stream.Strings))
		if (reply.Failure != nil || reply.Code != storagepb.Code_CODE_OK) && call.Err == nil {
			t.Errorf("the reply %v is no error", reply)
		}
	})
}
