package engine_test

import (
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord/engine"
)

func TestEngine_OptionsAreChecked(t *testing.T) {
	_, err := engine.New(t.Context(), engine.Options{})
	for _, field := range []string{"Identity", "Metadata", "Connect"} {
		if err == nil || !strings.Contains(err.Error(), "no "+field) {
			t.Errorf("empty options: %v; want it to name %s", err, field)
		}
	}
}
