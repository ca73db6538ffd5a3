package human

import "testing"

func TestEnumerate(t *testing.T) {
	for want, words := range map[string][]string{
		"": nil, "a": {"a"}, "a and b": {"a", "b"}, "a, b and c": {"a", "b", "c"},
		"1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 2 more": {"1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12"},
	} {
		if got := Enumerate("and", words...); got != want {
			t.Errorf("%q: %q, want %q", words, got, want)
		}
	}
}

func TestOnlyPrintableTextIsUnquoted(t *testing.T) {
	for text, want := range map[string]string{
		"schön 梨": "schön 梨", `{"a": "\n"}`: `{"a": "\n"}`, "": `""`, " a": `" a"`, `"a"`: `"\"a\""`,
		"a\tb\r\n":    `"a\tb\r\n"`,
		"\x1b[2J\x7f": `"\x1b[2J\x7f"`, "a\u009bb": `"a\u009bb"`, "a\u2028\u202eb": `"a\u2028\u202eb"`,
		"\xff": `"\xff"`,
	} {
		if got := Text(text); got != want {
			t.Errorf("Text(%q) is %s, want %s", text, got, want)
		}
	}
	if got := Word("a b") + Word("c") + Quote("\"\u0085"); got != `"a b"c"\"\u0085"` {
		t.Errorf("got %s", got)
	}
}
