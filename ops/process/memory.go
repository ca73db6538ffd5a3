// Package process starts, runs and ends the processes that serve: the
// coordinator and the storage node.
package process

import (
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/hashicorp/go-hclog"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/ops/config"
)

const (
	// gcPercent is how much garbage may accumulate before it is collected, in
	// percent of the live heap. The environment variable GOGC overrides it.
	gcPercent = 200

	// memoryShare is the part of the available memory at which the runtime
	// collects garbage more often. The rest is for memory that Go does not
	// manage, such as the kernel's buffers.
	memoryShare = 0.7

	// maxStoreMemory limits the memory of all embedded storage nodes together.
	maxStoreMemory = 512 << 20
)

// storeMemory returns the memory limit of each embedded storage node: an equal part of
// a quarter of the memory limit, at most of maxStoreMemory.
func storeMemory(nodes int) int64 {
	total := min(maxStoreMemory, debug.SetMemoryLimit(-1)/4)
	return max(total/int64(nodes), pebble.MinMemoryBytes)
}

// limitMemory sets the garbage collector's percentage, and limits the memory of
// this process to a share of its cgroup's limit, or of the machine's memory if
// there is no cgroup limit. The environment variables GOGC and GOMEMLIMIT have
// precedence.
func limitMemory(log hclog.Logger) {
	setGCPercent()
	_, err := memlimit.Set(memlimit.WithRatio(memoryShare),
		memlimit.WithProvider(memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)))
	if err != nil {
		log.Warn("no memory limit: cannot determine the available memory; set GOMEMLIMIT", "error", err)
	}
}

func setGCPercent() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
}

// programBytes is reserved for the program's code and constants, which the runtime's limit does not count.
const programBytes = 32 << 20

// budgetMemory keeps a storage node's process within a budget, and returns how much of it the store
// gets. The rest is for requests and garbage. A budget of 0 selects the default. GOMEMLIMIT can lower it.
func budgetMemory(log hclog.Logger, budget int64) (total, store int64) {
	setGCPercent()
	if budget == 0 {
		budget = max(defaultBudget(log), config.MinStorageMemory)
	}
	heap := budget - programBytes
	if os.Getenv("GOMEMLIMIT") != "" {
		heap = min(heap, debug.SetMemoryLimit(-1))
	}
	debug.SetMemoryLimit(heap)
	return heap + programBytes, max(heap/4*3, pebble.MinMemoryBytes)
}

// defaultBudget leaves a part of a cgroup to the kernel's buffers, and most of a machine to the
// file cache and other programs.
func defaultBudget(log hclog.Logger) int64 {
	machine, err := memlimit.FromSystem()
	if limit, missing := memlimit.FromCgroup(); missing == nil && (err != nil || limit < machine) {
		return int64(limit / 5 * 4)
	}
	if err != nil {
		log.Warn("cannot determine the available memory; set -memory", "error", err)
		return maxStoreMemory
	}
	return int64(machine / 4)
}
