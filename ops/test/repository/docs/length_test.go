package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestDocumentationIsShort(t *testing.T) {
	words := 0
	must(t, filepath.WalkDir("../../../docs", func(path string, _ os.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".md" {
			return err
		}
		page, err := os.ReadFile(path)
		words += len(strings.Fields(string(page)))
		return err
	}))
	if limit := 32_000; words > limit {
		t.Errorf("ops/docs has %d words, want at most %d", words, limit)
	}
}

func TestEachKnownWeaknessHasThreeSentences(t *testing.T) {
	page, err := os.ReadFile("../../../docs/concepts.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Known weaknesses\n")
	weaknesses := regexp.MustCompile(`(?m)^\d+\. `).Split(section, -1)[1:]
	if len(weaknesses) == 0 {
		t.Fatal("the page lists no weaknesses")
	}
	fullStop := regexp.MustCompile(`\.\**\s`)
	for _, weakness := range weaknesses {
		if sentences := len(fullStop.FindAllString(weakness, -1)); sentences != 3 {
			t.Errorf("%d sentences, want 3: %s", sentences, weakness)
		}
	}
}
