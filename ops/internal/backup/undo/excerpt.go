package undo

import (
	"bytes"
	"unicode"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/rpc/collection"
)

// readable returns a string unchanged, and a collection as the type name followed by the members in JSON.
func readable(t coord.ValueType, value []byte) []byte {
	if t == coord.TypeString {
		return value
	}
	members, _ := collection.ToJSON(t, value) // A damaged collection shows only the type.
	return append([]byte(t.String()+" "), members...)
}

// excerptWidth is the screen width that remains for an excerpt after the label.
const excerptWidth = human.ScreenWidth - len("    after  ")

// excerpts quotes two values for display. If long texts begin alike, the excerpts show the first difference.
func excerpts(a, b []byte) (string, string) {
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	from := 0
	if same > excerptWidth/2 {
		from = same - excerptWidth/4
	}
	return excerpt(a, from), excerpt(b, from)
}

// excerpt quotes at most excerptWidth characters of a text, starting at byte from. A binary value yields the size.
func excerpt(value []byte, from int) string {
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) && !unicode.IsSpace(r) }
	if !utf8.Valid(value) || bytes.ContainsFunc(value, unprintable) {
		return human.Size(int64(len(value)))
	}
	for from > 0 && !utf8.RuneStart(value[from]) {
		from--
	}
	before, after := "", ""
	if from > 0 {
		before = "…"
	}
	text := []rune(string(value[from:min(len(value), from+utf8.UTFMax*excerptWidth)]))
	for {
		quoted := before + human.Quote(string(text)) + after
		if utf8.RuneCountInString(quoted) <= excerptWidth {
			return quoted
		}
		text = text[:min(len(text)-1, excerptWidth)]
		after = "…"
	}
}
