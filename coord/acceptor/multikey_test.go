package acceptor

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// noDisk forgets everything. The tests of package pebble and the simulator cover what a restart finds.
type noDisk struct{}

func (noDisk) Keep(*MultiKeyPromise)        {}
func (noDisk) Remove(*MultiKeyPromise)      {}
func (noDisk) Cover(*coord.Position, Cover) {}

func newMultiKeyPromises() *MultiKeyPromises {
	wall := func() time.Time { return time.Unix(1_700_000_000, 0) }
	return NewMultiKeyPromises(NewPromises(0, wall, coord.DefaultMaxClockOffset), nil)
}

func numberedKey(number int) coord.Position {
	return coord.Position{Keyspace: strconv.Itoa(number / maxKeyspaceKeys), Key: strconv.Itoa(number)}
}

// prepareKey prepares a round that has only one key. Its promise is overdue at once.
func prepareKey(m *MultiKeyPromises, number int, timestamp int64, recovers bool) error {
	key := numberedKey(number)
	call := coord.Call{Kind: coord.CallPrepareKeys, Keyspace: key.Keyspace}
	call.Version.Timestamp = timestamp
	call.Round = &coord.Round{Keys: []coord.RoundKey{{Key: key.Key}}, Recovers: recovers, First: timestamp}
	return m.Prepare(&call, []Key{{Position: key, Held: &coord.Head{}}}, 0, noDisk{})
}

func TestFullReplicaRefusesTransactionsButNotTheirRecovery(t *testing.T) {
	m := newMultiKeyPromises()
	for i := range maxPromisedKeys {
		if err := prepareKey(m, i, int64(i+1), false); err != nil {
			t.Fatalf("promise %d: %v", i, err)
		}
	}

	const later = maxPromisedKeys + 1
	if err := prepareKey(m, maxPromisedKeys, later, false); !errors.Is(err, coord.ErrReplicaRejected) {
		t.Errorf("one more transaction: %v", err)
	}
	if err := prepareKey(m, 0, later, true); err != nil {
		t.Errorf("a recovery: %v", err)
	}
}

func TestWaitingWritersTakeBoundedMemory(t *testing.T) {
	m := newMultiKeyPromises()
	for i := range maxWanted + 1 {
		if err := prepareKey(m, i, int64(i+1), false); err != nil {
			t.Fatal(err)
		}
		if err := m.Guard(&coord.Call{Kind: coord.CallPrepare}, new(numberedKey(i)), 0); err == nil {
			t.Fatal("a writer has passed a promise")
		}
	}
	if _, newest := m.wanted[numberedKey(maxWanted)]; !newest || len(m.wanted) > maxWanted {
		t.Errorf("%d keys are wanted; the newest is among them: %t", len(m.wanted), newest)
	}
}
