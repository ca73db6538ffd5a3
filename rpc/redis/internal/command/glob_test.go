package command

import (
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestGlob(t *testing.T) {
	for _, test := range []struct{ pattern, prefix, matching, others string }{
		{"*", "", "a abc", ""},
		{"ab", "ab", "ab", "a abc b"},
		{"a**c", "a", "ac abc acbc", "a ab acb"},
		{"*a*b", "", "ab xaxb aab abab", "ba aba"},
		{"a?c", "a", "abc a?c", "ac abbc"},
		{`a\*b*`, "a*b", "a*b a*bc", "axb"},
		{"[a-c0]x", "", "ax cx 0x", "dx -x x"},
		{"[z-0]", "", "0 A z", "/ {"},
		{"[^a]", "", "b ^", "a bb"},
		{`[\]]`, "", "]", `\`},
		{"[]a", "", "", "a ]a"},
		{"a[b", "a", "ab", "a[b"},
		{`a\`, `a\`, `a\`, "a"},
	} {
		g, prefix, possible := CompileGlob([]byte(test.pattern))
		if string(prefix) != test.prefix || !possible {
			t.Errorf("%s: prefix %q, possible %v, want %q", test.pattern, prefix, possible, test.prefix)
		}
		for keys, want := range map[string]bool{test.matching: true, test.others: false} {
			for key := range strings.FieldsSeq(keys) {
				if g.Matches(key) != want {
					t.Errorf("%s matches %s: %v", test.pattern, key, !want)
				}
			}
		}
	}
}

func TestGlobIsNoLargerThanAKey(t *testing.T) {
	longest := strings.Repeat("***a", coord.MaxKeyBytes)
	g, _, _ := CompileGlob([]byte(longest))
	if len(g) != 2*coord.MaxKeyBytes || !g.Matches(strings.Repeat("a", coord.MaxKeyBytes)) {
		t.Errorf("the longest pattern that matches has %d elements", len(g))
	}
	if _, _, possible := CompileGlob([]byte(longest + "?")); possible {
		t.Error("a pattern that is longer than any key can match")
	}
}
