package layout

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// plantedBugs returns the sentence of each planted bug, by the bug's name.
func plantedBugs(t *testing.T) map[string]string {
	text := must.Value(fs.ReadFile(os.DirFS(root), "ops/test/support/mutant/mutant.go"))(t)
	bugs := map[string]string{}
	for _, match := range regexp.MustCompile(`(?m)^\t(\w+)(?: +Bug = "(.*)")?`).FindAllSubmatch(text, -1) {
		bugs[string(match[1])] = string(match[2])
	}
	if len(bugs) == 0 {
		t.Fatal("found no planted bugs")
	}
	return bugs
}

// Two bugs with the same sentence would be planted together, and one could hide that the other is never found.
func TestEveryBugHasItsOwnSentence(t *testing.T) {
	names := map[string]string{"": "None"}
	for name, sentence := range plantedBugs(t) {
		if other, taken := names[sentence]; taken {
			t.Errorf("%s and %s both have the sentence %q", name, other, sentence)
		}
		names[sentence] = name
	}
}

func TestEveryBugHasATest(t *testing.T) {
	untested := plantedBugs(t)
	mention := regexp.MustCompile(`mutant\.(\w+)`)
	for _, name := range goFiles(t) {
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}
		text := must.Value(fs.ReadFile(os.DirFS(root), name))(t)
		for _, match := range mention.FindAllSubmatch(text, -1) {
			delete(untested, string(match[1]))
		}
	}
	for name := range untested {
		t.Errorf("no test looks for the planted bug %s", name)
	}
}
