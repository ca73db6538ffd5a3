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
