package http

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestErrorCodesAreDocumented checks that the page about errors has every code that this package names itself.
// Package entry checks the other reasons.
func TestErrorCodesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../ops/docs/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob("*.go") // The pattern is valid.
	assignment := regexp.MustCompile(`(?:code|ErrorCode) ?(?::?=|:) (?:http\.\w+, )?"([A-Z_]+)"`)
	codes := 0
	for _, name := range files {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range assignment.FindAllStringSubmatch(string(source), -1) {
			codes++
			if !strings.Contains(string(page), "| `"+match[1]+"` |") {
				t.Errorf("errors.md lacks the code %s of %s", match[1], name)
			}
		}
	}
	if codes == 0 {
		t.Error("found no error code in the sources")
	}
}
