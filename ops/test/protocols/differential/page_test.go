//go:build ci || soak

package differential

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/pairdbtest"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// TestDocumentedDifferences sends the commands in the table of ops/docs/redis.md,
// and checks the last reply of each row.
func TestDocumentedDifferences(t *testing.T) {
	page, err := os.ReadFile("../../../docs/redis.md")
	must.Succeed(t, err)
	_, table, _ := strings.Cut(string(page), "| you send | the response |")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := regexp.MustCompile("(?m)^\\| (`[^|]*) \\| `([^`]*)`").FindAllStringSubmatch(table, -1)
	if len(rows) < 5 || len(rows) != strings.Count(table, "\n| ") {
		t.Fatalf("%d rows of the table have commands and a response", len(rows))
	}
	address := pairdbtest.Start(t).Redis
	for _, row := range rows {
		c := dial(t, address)
		last := reply{}
		for _, line := range regexp.MustCompile("`[^`]*`").FindAllString(row[1], -1) {
			last = c.do(t, strings.Fields(strings.Trim(line, "`"))...)
		}
		if !strings.HasPrefix(last.text, row[2]) {
			t.Errorf("%s: got %v, want %q", row[1], last, row[2])
		}
	}
}
