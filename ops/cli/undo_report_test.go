package cli

import (
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/backup/undo"
)

func TestUndo_ResultNamesTornKeysAndLaterWriters(t *testing.T) {
	index := undo.Decision{KeyName: undo.KeyName{Key: "index/1"}}
	index.TransactionConflicts = []undo.KeyName{{Key: "ticket/1"}}
	counter := undo.Decision{KeyName: undo.KeyName{Key: "count"}, LaterWriter: "web"}
	text := formatUndoKeys(&undo.Result{
		Applied:   true,
		Torn:      undo.Listing{Count: 3, First: []undo.Decision{index}},
		Rewritten: undo.Listing{Count: 1, First: []undo.Decision{counter}},
	})
	for _, want := range []string{"index/1: written together with ticket/1\n  and 2 more", "count: written by web\n"} {
		if !strings.Contains(text, want) {
			t.Errorf("the result lacks %q:\n%s", want, text)
		}
	}
}
