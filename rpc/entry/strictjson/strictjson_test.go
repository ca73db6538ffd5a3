package strictjson

import (
	"encoding/json"
	"strings"
	"testing"
)

type sample struct {
	Key  string          `json:"key,omitempty"`
	Data json.RawMessage `json:"data"`
}

func TestInputThatWouldBeLostIsRefused(t *testing.T) {
	for text, want := range map[string]string{
		`{"key":"k","ttl":1}`:                   `unknown field "ttl"; the fields are key, data`,
		`{"key":"a","data":{"x":1},"key" :"b"}`: `"key" is given twice`,
		`{"Key":"a"}`:                           `unknown field "Key"`,
		`{"key":"\ud83d"}`:                      `\ud83d is half`,
		`{"key":"\ud83d\u0041"}`:                `\ud83d is half`,
		`{"data":["\\\ude00"]}`:                 `\ude00 is half`,
		"{\"key\":\"\xff\"}":                    "not valid UTF-8",
		`{"key":"a"}}`:                          "more text",
		`{"key":"a"} {"key":"b"}`:               "more text",
	} {
		if err := Unmarshal([]byte(text), new(sample)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestOtherSpellingsRepeatAField(t *testing.T) {
	for _, name := range []string{"KEY", `\u006bey`, `\u212aey`} {
		err := Check([]byte(`{"key":"a","`+name+`":"b"}`), 1)
		if err == nil || !strings.Contains(err.Error(), `"key" is given twice`) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCompleteInputIsAccepted(t *testing.T) {
	for _, text := range []string{
		` {"key":"\ud83d\ude00 \ufffd \\ud83d"} `,
		`{"key":"\",\"key\":{}}\\","data":"key"}`,
		`{"key":"k","data":{"key":1,"a":2,"A":3}}`,
	} {
		if err := Unmarshal([]byte(text), new(sample)); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestEachObjectOfAListHasItsOwnFields(t *testing.T) {
	if err := Check([]byte(`{"a":[{"a":1},{"a":2}]}`), 2); err != nil {
		t.Error(err)
	}
	if Check([]byte(`{"a":[{"a":1},{"b":2,"b":3}]}`), 2) == nil {
		t.Error("a repeated field was accepted")
	}
}

func FuzzCheck(f *testing.F) {
	for _, seed := range []string{`{"a":"\ud83d\ude00"}`, `}`, `:`, `"\`, `"\ud83d`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var value any
		if Check(data, 2) != nil || json.Unmarshal(data, &value) != nil {
			return
		}
		again, err := json.Marshal(value)
		if err != nil || Check(again, 2) != nil {
			t.Errorf("%q passes, but its value does not: %s, %v", data, again, err)
		}
	})
}
