package collection_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
)

// examples pin the stored format and the JSON, which both outlive a release.
var examples = []struct {
	t            coord.ValueType
	stored, json string
}{
	{coord.TypeList, "\x01\x03\x01a\x00\x01a", `["a","","a"]`},
	{coord.TypeList, "\x01\x01\x80\x01" + strings.Repeat("x", 128), `["` + strings.Repeat("x", 128) + `"]`},
	{coord.TypeSet, "\x01\x02\x03<\"\n\x01\xff", `["<\"\n",{"base64":"/w=="}]`},
	{coord.TypeHash, "\x01\x02\x01z\x02é\x01a\x01\xff", `{"z":"é","a":{"base64":"/w=="}}`},
	{coord.TypeHash, "\x01\x02\x01\xff\x01v\x06base64\x00", `[[{"base64":"/w=="},"v"],["base64",""]]`},
	{
		coord.TypeSortedSet, "\x01\x02\x01b\xff\xf0\x00\x00\x00\x00\x00\x00\x01a\x3f\xf8\x00\x00\x00\x00\x00\x00",
		`{"b":"-inf","a":1.5}`,
	},
	{coord.TypeSortedSet, "\x01\x01\x01\xff\x7f\xf0\x00\x00\x00\x00\x00\x00", `[[{"base64":"/w=="},"inf"]]`},
}

func TestFormats(t *testing.T) {
	for _, e := range examples {
		if text, err := collection.ToJSON(e.t, []byte(e.stored)); err != nil || string(text) != e.json {
			t.Errorf("ToJSON(%q) = %s, %v; want %s", e.stored, text, err, e.json)
		}
		if stored, err := collection.FromJSON(e.t, []byte(e.json)); err != nil || string(stored) != e.stored {
			t.Errorf("FromJSON(%s) = %q, %v; want %q", e.json, stored, err, e.stored)
		}
		for n := range len(e.stored) {
			if _, err := collection.Decode(e.t, []byte(e.stored[:n])); !errors.Is(err, collection.ErrInvalid) {
				t.Errorf("Decode of %d bytes of %q: %v", n, e.stored, err)
			}
		}
	}
}

func TestSortedSetIsNormalized(t *testing.T) {
	stored, _ := collection.FromJSON(coord.TypeSortedSet, []byte(`[["c",2],["b",-0.0],["a",0]]`))
	if text, err := collection.ToJSON(coord.TypeSortedSet, stored); string(text) != `{"a":0,"b":0,"c":2}` {
		t.Errorf("got %s, %v", text, err)
	}
}

func TestInvalidJSON(t *testing.T) {
	for kind, texts := range map[coord.ValueType][]string{
		coord.TypeString: {`["a"]`},
		coord.TypeList: {
			``, `[]`, `"a"`, `["a"`, `["a"}`, `["a"] 1`, `[1]`, `{"a":"b"}`, "[\"\xff\"]", `[{"base64":"!"}]`,
			`[{"hex":"00"}]`,
		},
		coord.TypeSet:       {`["a","a"]`},
		coord.TypeHash:      {`{"a":"1","a":"2"}`, `{"a":null}`, `[["a"]]`, `[["a","b","c"]]`, `["a","b"]`},
		coord.TypeSortedSet: {`{"a":"nan"}`, `{"a":1e999}`, `{"a":1,"b":2,"a":3}`},
	} {
		for _, text := range texts {
			if _, err := collection.FromJSON(kind, []byte(text)); !errors.Is(err, collection.ErrInvalid) {
				t.Errorf("%s %s: %v", kind, text, err)
			}
		}
	}
}

func TestValidate(t *testing.T) {
	const zeros = "\x00\x00\x00\x00\x00\x00"
	for name, c := range map[string]struct {
		t      coord.ValueType
		stored string
		want   error
	}{
		"at the limit":    {coord.TypeList, "\x01\x02\x00\x00", nil},
		"above the limit": {coord.TypeList, "\x01\x03\x00\x00\x00", collection.ErrTooManyMembers},
		"count is enough": {coord.TypeList, "\x01\x03\xff\xff", collection.ErrTooManyMembers},
		"later format":    {coord.TypeList, "\x02\x01\x00", collection.ErrInvalid},
		"empty":           {coord.TypeList, "\x01\x00", collection.ErrInvalid},
		"trailing bytes":  {coord.TypeList, "\x01\x01\x00\x00", collection.ErrInvalid},
		"padded length":   {coord.TypeList, "\x01\x01\x80\x00", collection.ErrInvalid},
		"duplicate":       {coord.TypeSet, "\x01\x02\x00\x00", collection.ErrInvalid},
		"NaN":             {coord.TypeSortedSet, "\x01\x01\x00\x7f\xf8" + zeros, collection.ErrInvalid},
		"negative zero":   {coord.TypeSortedSet, "\x01\x01\x00\x80\x00" + zeros, collection.ErrInvalid},
		"out of order": {
			coord.TypeSortedSet, "\x01\x02\x01b\x40\x00" + zeros + "\x01a\x40\x00" + zeros, collection.ErrInvalid,
		},
	} {
		if err := collection.Validate(c.t, []byte(c.stored), 2); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

// FuzzCollection reads its input both as stored bytes and as JSON. Whatever is valid must survive a round trip.
func FuzzCollection(f *testing.F) {
	for _, e := range examples {
		f.Add(uint8(e.t), []byte(e.stored))
		f.Add(uint8(e.t), []byte(e.json))
	}
	f.Fuzz(func(t *testing.T, number uint8, stored []byte) {
		kind := coord.ValueType(number % 6)
		if built, err := collection.FromJSON(kind, stored); err == nil {
			stored = built
			if collection.Validate(kind, stored, 0) != nil {
				t.Fatalf("FromJSON made the invalid %s %q", kind, stored)
			}
		}
		text, err := collection.ToJSON(kind, stored)
		if err == nil && !json.Valid(text) {
			t.Fatalf("%q gives invalid JSON: %s", stored, text)
		}
		if collection.Validate(kind, stored, 0) != nil {
			return
		}
		if back, err := collection.FromJSON(kind, text); err != nil || !bytes.Equal(back, stored) {
			t.Fatalf("%q became %s, and then %q, %v", stored, text, back, err)
		}
	})
}
