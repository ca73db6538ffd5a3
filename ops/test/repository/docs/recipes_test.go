package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Each recipe shows the tested Python file that it links to, apart from the file's docstring.
func TestRecipesShowTheirTestedCode(t *testing.T) {
	const dir = "../../../docs/recipes"
	page, err := os.ReadFile(filepath.Join(dir, "README.md"))
	must.Succeed(t, err)
	link := regexp.MustCompile(`\]\((python/[a-z]+\.py)\)`)

	recipes := 0
	for section := range strings.SplitSeq(string(page), "\n## ") {
		match := link.FindStringSubmatch(section)
		if match == nil {
			continue
		}
		recipes++
		file, err := os.ReadFile(filepath.Join(dir, match[1]))
		must.Succeed(t, err)
		_, code, _ := strings.Cut(string(file), "\"\"\"\n\n")
		if !strings.Contains(section, "```python\n"+code+"```\n") {
			t.Errorf("the page differs from %s, and should show:\n%s", match[1], code)
		}
	}
	if blocks := strings.Count(string(page), "```python"); blocks != recipes || recipes == 0 {
		t.Errorf("the page has %d blocks of Python for %d tested files", blocks, recipes)
	}
}
