package entry

import (
	"os"
	"regexp"
	"slices"
	"testing"
)

// TestErrorsAreDocumented checks that the page about errors explains every reason, and no other.
func TestErrorsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../ops/docs/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	var explained []string
	for _, row := range regexp.MustCompile("(?m)^\\| (`[A-Z_`, ]+) \\|").FindAllStringSubmatch(string(page), -1) {
		explained = append(explained, regexp.MustCompile("[A-Z_]{2,}").FindAllString(row[1], -1)...)
	}
	reasons := []string{"INTERNAL"}
	for _, class := range errorClasses {
		if !slices.Contains(reasons, class.reason) {
			reasons = append(reasons, class.reason)
		}
	}
	slices.Sort(explained)
	slices.Sort(reasons)
	if !slices.Equal(explained, reasons) {
		t.Errorf("errors.md explains %q, the reasons are %q", explained, reasons)
	}
}
