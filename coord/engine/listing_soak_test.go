//go:build soak

package engine_test

import (
	"flag"
	"testing"
)

var queueDeletions = flag.Int("engine.deletions", 1_000_000,
	"number of deleted entries in TestKV_LongQueueKeepsItsCost, at least 20,000")

func TestKV_LongQueueKeepsItsCost(t *testing.T) { testQueue(t, *queueDeletions) }
