//go:build soak

package sqlite

import "testing"

func TestStatementsReadFewPagesOfAMillion(t *testing.T) { testPlans(t, 1_000_000) }
