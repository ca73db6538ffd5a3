package conformance

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// ResponsesSuite describes an implementation of coord.Responses.
type ResponsesSuite struct {
	// Open returns an empty store, and a function that returns once the store's entries so far have expired.
	Open func(t *testing.T, ttl time.Duration) (store coord.Responses, expire func())
}

// Responses tests the contract of coord.Responses.
func Responses(t *testing.T, suite ResponsesSuite) {
	open := func(t *testing.T) (responseStore, func()) {
		store, expire := suite.Open(t, time.Hour)
		t.Cleanup(func() { _ = store.Close() })
		return responseStore{t, store}, expire
	}

	t.Run("each name has its own bytes, and an absent one has none", func(t *testing.T) {
		s, _ := open(t)
		var entries []coord.ResponseEntry
		for i := range 3000 {
			value := bytes.Repeat([]byte{byte(i)}, 1+i%7*i)
			entries = append(entries, coord.ResponseEntry{Name: fmt.Sprintf("\x00\xff{%d}\r\n", i), Value: value})
		}
		s.put(entries...)
		s.expect(append(entries, coord.ResponseEntry{Name: "absent"}, entries[0])...)
	})
	t.Run("a later value replaces an earlier one", func(t *testing.T) {
		s, _ := open(t)
		later := coord.ResponseEntry{Name: "a", Value: []byte("later")}
		s.put(coord.ResponseEntry{Name: "a", Value: []byte("earlier")})
		s.put(later)
		s.expect(later)
	})
	t.Run("an entry expires", func(t *testing.T) {
		s, expire := open(t)
		s.put(coord.ResponseEntry{Name: "a", Value: []byte("value")})
		expire()
		s.expect(coord.ResponseEntry{Name: "a"})
	})
	t.Run("a ping succeeds until the store is closed", func(t *testing.T) {
		s, _ := open(t)
		if err := s.store.Ping(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := s.store.Close(); err != nil {
			t.Fatal(err)
		}
		if err := s.store.Ping(t.Context()); err == nil {
			t.Error("a closed store responds")
		}
	})
}

type responseStore struct {
	t     *testing.T
	store coord.Responses
}

func (s responseStore) put(entries ...coord.ResponseEntry) {
	s.t.Helper()
	if err := s.store.Put(s.t.Context(), entries); err != nil {
		s.t.Fatal(err)
	}
}

func (s responseStore) expect(want ...coord.ResponseEntry) {
	s.t.Helper()
	var names []string
	for _, entry := range want {
		names = append(names, entry.Name)
	}
	got, err := s.store.Get(s.t.Context(), names)
	if err != nil || len(got) != len(want) {
		s.t.Fatalf("got %d values for %d names, and the error %v", len(got), len(want), err)
	}
	for i, entry := range want {
		if !bytes.Equal(got[i], entry.Value) || (got[i] == nil) != (entry.Value == nil) {
			s.t.Fatalf("%q has the value %.40q, want %.40q", entry.Name, got[i], entry.Value)
		}
	}
}
