package idempotency

import (
	"errors"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func assigned() []byte {
	return Append(nil, &coord.IdempotencyRecord{
		State: coord.RecordAssigned, Fingerprint: coord.Fingerprint{1}, Attempt: coord.AttemptID{2},
		Version: coord.Head{
			Timestamp: 3,
			Writer:    coord.Writer{ID: "c1", Incarnation: 1},
			Clock:     coord.Clock{{ID: "c1", Counter: 1, Updated: 3}},
		},
	})
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte{})
	f.Add(assigned()[:fixed])
	for stage := range byte(7) {
		b := assigned()
		b[1] = stage
		f.Add(b)
		f.Add(append(b, 0))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		record, err := Decode(b)
		if err != nil {
			if record.State != 0 {
				t.Errorf("a record comes with the error %v", err)
			}
			return
		}
		again, err := Decode(Append(nil, &record))
		if err != nil {
			t.Fatalf("what was decoded does not decode once encoded: %v", err)
		}
		if again.State != record.State || again.Level != record.Level || again.Attempt != record.Attempt ||
			again.Fingerprint != record.Fingerprint || again.Version.Compare(&record.Version) != 0 ||
			again.Version.Clock.Compare(record.Version.Clock) != coord.Equal {
			t.Errorf("decoded %+v, encoded and decoded again %+v", record, again)
		}
	})
}

func TestDecodeRejectsOtherFormats(t *testing.T) {
	for name, change := range map[string]func(b []byte) []byte{
		"cut":         func(b []byte) []byte { return b[:20] },
		"cut in head": func(b []byte) []byte { return b[:fixed+5] },
		"format":      func(b []byte) []byte { b[0] = 2; return b },
		"no stage":    func(b []byte) []byte { b[1] = 0; return b },
		"stage":       func(b []byte) []byte { b[1] = stageLast + 1; return b },
		"reserved":    func(b []byte) []byte { b[1] = StageReserved; return b },
		"longer":      func(b []byte) []byte { return append(b, make([]byte, coord.MaxResponseBytes+1)...) },
	} {
		if _, err := Decode(change(assigned())); !errors.Is(err, coord.ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}

func TestEncodeAssignedRejectsWhatCannotBeDecoded(t *testing.T) {
	writer := coord.Writer{ID: "c1", Incarnation: 1}
	for name, version := range map[string]coord.Head{
		"no version":  {},
		"before 1970": {Timestamp: -1, Writer: writer},
		"no writer":   {Timestamp: 1},
		"long writer": {Timestamp: 1, Writer: coord.Writer{ID: strings.Repeat("c", coord.MaxIDBytes+1)}},
		"clock entry": {Timestamp: 1, Writer: writer, Clock: coord.Clock{{ID: ""}}},
		"clock order": {
			Timestamp: 1, Writer: writer, Clock: coord.Clock{{ID: "b", Counter: 1}, {ID: "a", Counter: 1}},
		},
		"clock length": {Timestamp: 1, Writer: writer, Clock: make(coord.Clock, coord.MaxClockEntries+1)},
	} {
		if _, err := EncodeAssigned(&version, nil); !errors.Is(err, coord.ErrInvalidRequest) {
			t.Errorf("%s: got %v, want ErrInvalidRequest", name, err)
		}
	}
}

// Two keys with the same parts in other places have different hashes.
func TestHash(t *testing.T) {
	seen := map[[HashBytes]byte]coord.IdempotentRequest{}
	for _, key := range []coord.IdempotentRequest{
		{Tenant: "ab", Key: "c"},
		{Tenant: "a", Key: "bc"},
		{Tenant: "ab", IdempotencyKey: "c"},
		{Key: "abc"},
		{Tenant: "ab", Key: "c", IdempotencyKey: "d"},
	} {
		if other, ok := seen[Hash(&key)]; ok {
			t.Errorf("%+v and %+v have the same hash", key, other)
		}
		seen[Hash(&key)] = key
	}
}
