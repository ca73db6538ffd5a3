// Package process starts, runs and shuts down the two servers: the coordinator and the storage node.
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
	// gcPercent is how much garbage may accumulate before a collection, in percent of the live heap.
	// The environment variable GOGC has precedence.
	gcPercent = 200

	// memoryShare is the part of the available memory at which the runtime
	// collects garbage more often. The rest is for memory that Go does not
	// manage, such as the kernel's buffers.
	memoryShare = 0.7

	// maxStoreMemory limits the memory of all embedded storage nodes together.
	maxStoreMemory = 512 << 20
)

// storeMemory returns the memory limit of each embedded storage node. The nodes share a quarter of the runtime's
// memory limit equally, but at most maxStoreMemory.
func storeMemory(nodes int) int64 {
	total := min(maxStoreMemory, debug.SetMemoryLimit(-1)/4)
	return max(total/int64(nodes), pebble.MinMemoryBytes)
}

// limitMemory sets the garbage collector's percentage and the runtime's memory limit. The limit is memoryShare of
// the cgroup's limit, or of the machine's memory without a cgroup limit. GOGC and GOMEMLIMIT have precedence.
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

// budgetMemory keeps a storage node's process within a memory budget. A budget of 0 selects the default, and GOMEMLIMIT
// can lower the budget. The results are the budget in force and Pebble's share. The rest is for requests and garbage.
func budgetMemory(log hclog.Logger, budget int64) (total, store int64) {
	heap := limitHeap(log, budget, 1)
	return heap + programBytes, max(heap/4*3, pebble.MinMemoryBytes)
}

// budgetBothRoles is like budgetMemory for a process that is a coordinator too, which may hold held bytes of values.
// Pebble gets between a quarter and a half, depending on the room that the values leave.
func budgetBothRoles(log hclog.Logger, budget, held int64) (total, store int64) {
	heap := limitHeap(log, budget, 2)
	store = max(min(heap/2, (heap-held)/4*3), heap/4, pebble.MinMemoryBytes)
	if store+held > heap {
		log.Warn("large requests can exceed the memory budget; raise -memory, or lower limits.max_held_bytes",
			"memory_bytes", heap+programBytes, "max_held_bytes", held)
	}
	return heap + programBytes, store
}

// limitHeap sets and returns the runtime's memory limit, for a process with one role or two.
func limitHeap(log hclog.Logger, budget, roles int64) int64 {
	setGCPercent()
	if budget == 0 {
		budget = max(defaultBudget(log, roles), config.MinStorageMemory)
	}
	heap := budget - programBytes
	if os.Getenv("GOMEMLIMIT") != "" {
		heap = min(heap, debug.SetMemoryLimit(-1))
	}
	debug.SetMemoryLimit(heap)
	return heap
}

// defaultBudget returns four fifths of a cgroup's limit, which leaves room for the kernel's buffers. Without a cgroup
// limit, the budget is a quarter of the machine's memory per role, which leaves room for the file cache and
// other programs.
func defaultBudget(log hclog.Logger, roles int64) int64 {
	machine, err := memlimit.FromSystem()
	if limit, missing := memlimit.FromCgroup(); missing == nil && (err != nil || limit < machine) {
		return int64(limit / 5 * 4)
	}
	if err != nil {
		log.Warn("cannot determine the available memory; set -memory", "error", err)
		return roles * maxStoreMemory
	}
	return roles * int64(machine/4)
}
