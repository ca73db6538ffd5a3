package entry

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// Messages for clients do not contain the addresses of stores.
func TestStoresThatAreOutKeepTheirAddress(t *testing.T) {
	for _, kind := range []error{coord.ErrMetadataUnavailable, coord.ErrIdempotencyUnavailable} {
		err := fmt.Errorf("read tenant: %w: dial user=coordinator host=db.internal", kind)
		got := Explain(err, "").Message
		if !strings.Contains(got, kind.Error()) || strings.Contains(got, "internal") || strings.Contains(got, "user") {
			t.Errorf("told %q", got)
		}
	}
}

func TestErrorClassesHoldTheirWord(t *testing.T) {
	for _, class := range errorClasses {
		err := fmt.Errorf("%w", &bare{class.kind})
		if got := Explain(err, ""); got.Reason != class.reason || !strings.Contains(got.Message, class.word) {
			t.Errorf("%v: got %s with message %q, want %s with the word %q",
				class.kind, got.Reason, got.Message, class.reason, class.word)
		}
	}
}

// bare is an error of a kind whose text does not say so.
type bare struct{ kind error }

func (b *bare) Error() string { return "it failed" }
func (b *bare) Unwrap() error { return b.kind }
