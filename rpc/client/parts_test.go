package client_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/client"
)

// vectorPart is a part in testdata/keys.json. It has one field.
type vectorPart struct {
	Text    *string
	Tag     *client.Tag
	Integer *int64 `json:",string"`
	Time    time.Time
}

func partsOf(vector []vectorPart) (parts []any) {
	for _, p := range vector {
		switch {
		case p.Text != nil:
			parts = append(parts, *p.Text)
		case p.Tag != nil:
			parts = append(parts, *p.Tag)
		case p.Integer != nil:
			parts = append(parts, *p.Integer)
		default:
			parts = append(parts, p.Time)
		}
	}
	return parts
}

func sameParts(a, b []any) bool {
	return slices.EqualFunc(a, b, func(a, b any) bool {
		first, isTime := a.(time.Time)
		second, bothTimes := b.(time.Time)
		return a == b || (isTime && bothTimes && first.Equal(second))
	})
}

// keyOf returns the key of some parts, and checks that it splits into them. So no other parts have this key.
func keyOf(t *testing.T, parts ...any) string {
	t.Helper()
	key, err := client.MakeKey(parts...)
	if err != nil {
		t.Fatal(err)
	}
	if split, err := client.SplitKey(key); err != nil || !sameParts(split, parts) {
		t.Fatalf("%q splits into %#v, %v, want %#v", key, split, err, parts)
	}
	return key
}

func refusesParts(t *testing.T, want string, parts ...any) {
	t.Helper()
	key, err := client.MakeKey(parts...)
	if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), want) {
		t.Errorf("%#v gives %q, %v, want an error with %q", parts, key, err, want)
	}
}

func TestKeysMatchTheSharedVectors(t *testing.T) {
	var vectors struct {
		Keys, Refused []struct {
			Parts      []vectorPart
			Key, Error string
		}
		Foreign []string
	}
	data, err := os.ReadFile("../../testdata/keys.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &vectors); err != nil || len(vectors.Keys) == 0 {
		t.Fatalf("found no vectors: %v", err)
	}

	for _, v := range vectors.Keys {
		if key := keyOf(t, partsOf(v.Parts)...); key != v.Key {
			t.Errorf("got %q, want %q", key, v.Key)
		}
	}
	for _, v := range vectors.Refused {
		refusesParts(t, v.Error, partsOf(v.Parts)...)
	}
	for _, key := range vectors.Foreign {
		if parts, err := client.SplitKey(key); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("%q splits into %#v, %v, want an error", key, parts, err)
		}
	}
}

func TestKeysTakeOnlyPartsThatTheyCanKeep(t *testing.T) {
	type name string
	if key, err := client.MakeKey(name("a"), 1, uint8(2)); key != "a/=a1/=a2" {
		t.Errorf("got %q, %v", key, err)
	}
	if key, err := client.MakeKey(uint64(math.MaxInt64)); key != "=s9223372036854775807" {
		t.Errorf("got %q, %v", key, err)
	}
	for _, part := range []any{
		nil, true, 1.0, []byte("a"), "\xff", client.Tag("\xff"), uint64(math.MaxInt64 + 1), time.Unix(0, 1),
	} {
		refusesParts(t, "part 2", "a", part)
	}

	longest := strings.Repeat("é", 512)
	keyOf(t, longest)
	refusesParts(t, "1025 bytes", longest+"a")
}

func TestRandomKeysKeepOrderPrefixAndTag(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pieces := []string{"/", "{", "}", "~", "2F", "=", "@", ".", "-", "a", "a1", "\x00", "\n", "é", "🍐"}
	text := func() (s string) {
		for range random.IntN(4) {
			s += pieces[random.IntN(len(pieces))]
		}
		return s
	}
	integer := func() int64 { return int64(random.Uint64()) >> random.IntN(64) }
	instant := func(n int64) time.Time { return time.UnixMilli(n % 62e12) }

	for range 2000 {
		head := text()
		a := integer()
		for _, b := range []int64{integer(), a + 1} {
			got := cmp.Compare(keyOf(t, head, a, text()), keyOf(t, head, b, text()))
			if a != b && got != cmp.Compare(a, b) {
				t.Fatalf("the keys of %d and %d are out of order", a, b)
			}
			got = cmp.Compare(keyOf(t, head, instant(a)), keyOf(t, head, instant(b)))
			if got != instant(a).Compare(instant(b)) {
				t.Fatalf("the keys of %v and %v are out of order", instant(a), instant(b))
			}
		}
	}

	for range 2000 {
		head := text()
		other := text()
		prefix, err := client.KeyPrefix(head)
		key := keyOf(t, other, text())
		if err != nil || strings.HasPrefix(key, prefix) != (head == other) {
			t.Fatalf("the prefix of %q is %q, %v, and the key of %q is %q", head, prefix, err, other, key)
		}
		if tag, ok := ring.HashTag(key); ok {
			t.Fatalf("%q has the tag %q", key, tag)
		}

		tag := client.Tag(text() + "x")
		key = keyOf(t, head, tag, other)
		if got, _ := ring.HashTag(key); "{"+got+"}" != keyOf(t, tag) {
			t.Fatalf("%q has the tag %q, want that of %q", key, got, tag)
		}
	}
}
