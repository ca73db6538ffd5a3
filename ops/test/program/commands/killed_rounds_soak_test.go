//go:build soak

package commands

import "testing"

func TestManyKillsLeaveTransactionsWhole(t *testing.T) { killDuringTransfers(t, 20) }
