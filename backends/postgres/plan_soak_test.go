//go:build soak

package postgres

import "testing"

func TestStatementsReadFewRowsOfAMillion(t *testing.T) { testPlans(t, 1_000_000) }
