//go:build soak

package engine_test

import (
	"flag"
	"testing"
)

var queueDeletions = flag.Int("engine.deletions", 1_000_000,
	"number of deleted entries in TestLongQueueKeepsItsCost, at least 20,000")

func TestLongQueueKeepsItsCost(t *testing.T) { testQueue(t, *queueDeletions) }
