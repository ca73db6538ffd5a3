package postgres

import (
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

func TestMain(m *testing.M) {
	code := postgrestest.Main(m)
	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// open opens a store, which the caller closes.
func open(t *testing.T, opts Options) *Store {
	t.Helper()
	s, err := Open(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// opened opens a store until the test ends.
func opened(t *testing.T, opts Options) *Store {
	t.Helper()
	s := open(t, opts)
	t.Cleanup(func() { closed(t, s) })
	return s
}

func closed(t *testing.T, s interface{ Close() error }) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func TestConformance(t *testing.T) {
	tier.Long(t) // SQLite runs the same suite on the statements that both share.
	conformance.Metadata(t, func(t *testing.T) conformance.OpenMetadata {
		url := postgrestest.Shared(t).Database(t)
		return func(t *testing.T) coord.Metadata { return open(t, Options{URL: url}) }
	})
}

func TestBacklogConformance(t *testing.T) {
	opts := Options{URL: postgrestest.Shared(t).Database(t)}
	conformance.Backlogs(t, opened(t, opts), opened(t, opts))
}
