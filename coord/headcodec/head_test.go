package headcodec

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func randomHead(rng *rand.Rand) coord.Head {
	h := coord.Head{
		Timestamp: 1 + rng.Int64N(1<<60),
		Writer:    coord.Writer{ID: "coordinator-1", Incarnation: rng.Uint64N(1000)},
		Tombstone: rng.IntN(2) == 0,
	}
	for i := range rng.IntN(coord.MaxClockEntries + 1) {
		h.Clock = append(h.Clock, coord.ClockEntry{
			ID: string(rune('a' + i)), Counter: rng.Int64N(1 << 40), Updated: h.Timestamp - rng.Int64N(h.Timestamp),
		})
	}
	if rng.IntN(2) == 0 {
		before := coord.Head{
			Timestamp: 1 + rng.Int64N(h.Timestamp),
			Writer:    coord.Writer{ID: "coordinator-2", Incarnation: rng.Uint64N(1000)},
		}
		if rng.IntN(4) == 0 {
			before = coord.Head{}
		}
		h.History = before.Repeated()
		for range rng.IntN(coord.MaxUpdates + 2) {
			before.History = h.History
			h.History = before.Changed(coord.Ballot{Timestamp: 1 + rng.Int64N(h.Timestamp), Writer: h.Writer},
				rng.Uint32N(100))
		}
		if !h.Tombstone && rng.IntN(2) == 0 {
			h.Expires = 1 + rng.Int64N(1<<60)
		}
		if rng.IntN(2) == 0 {
			h.Lock = &coord.Lock{
				ID:     coord.TransactionID{1, 15: byte(rng.Uint32())},
				Record: "coordinator-3/17",
				Since:  coord.Since(1 + rng.Int64N(1<<60)),
			}
		}
	}
	return h
}

func TestHeadRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for range 2000 {
		h := randomHead(rng)
		b := AppendHead([]byte("front"), &h)
		got, rest, err := DecodeHead(append(b[5:], "value"...), nil)
		if err != nil || !reflect.DeepEqual(got, h) || string(rest) != "value" {
			t.Fatalf("%v came back as %v, rest %q, error %v", &h, &got, rest, err)
		}
		for cut := range len(b) - 5 {
			if _, _, err := DecodeHead(b[5:5+cut], nil); !errors.Is(err, coord.ErrCorrupt) {
				t.Fatalf("%d of %d bytes: error %v", cut, len(b)-5, err)
			}
		}
	}
}

func TestBriefHeadLacksOnlyTheClockAndOlderUpdates(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	brief := Decoder{Intern: new(Interner).Intern, Brief: true}
	for range 1000 {
		want := randomHead(rng)
		got, rest, err := brief.Head(append(AppendHead(nil, &want), "rest"...))

		change := want.Change()
		want.Clock = nil
		if want.History != nil && len(want.History.Updates) > 1 {
			want.History.Updates = want.History.Updates[:1]
		}
		if err != nil || string(rest) != "rest" || got.Change() != change || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, the rest %q and error %v, want %+v", got, rest, err, want)
		}
	}
}

func FuzzDecodeHead(f *testing.F) {
	rng := rand.New(rand.NewPCG(7, 8))
	for range 8 {
		h := randomHead(rng)
		f.Add(AppendHead(nil, &h))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		h, rest, err := DecodeHead(b, nil)
		if err != nil {
			if !errors.Is(err, coord.ErrCorrupt) {
				t.Errorf("error %v", err)
			}
			return
		}
		again, _, err := DecodeHead(AppendHead(nil, &h), nil)
		if err != nil || !reflect.DeepEqual(again, h) || len(rest) > len(b) {
			t.Errorf("%v came back as %v, error %v", &h, &again, err)
		}
	})
}
