package engine_test

import (
	"slices"
	"testing"
)

// onEitherPath names the scenarios that run both with locks and in one round. The others are about locks or records,
// need a fourth node, or have no transaction that could commit in one round.
var onEitherPath = []string{
	// Reads and conditional operations.
	"a lock leaves no trace",
	"conditional operations wait, and keep the lock",
	"a write that has failed does not replace a later transaction",
	"reads wait for a commit",
	"the check notices a changed key",
	"a snapshot waits for locks",
	"an expired key is absent",
	"keys are found while it runs",

	// Failures.
	"a key without a quorum ends the transaction",
	"a transaction that changes nothing is remembered, unless it cannot",
	"a prepared commit without a quorum is in doubt",
	"a transaction ends that of a dead coordinator",
	"a coordinator that stops unlocks first",
	"nothing stays of transactions that nobody waits for",
	"a failed commit is not reported",

	// Contention.
	"the younger of two transactions yields",
	"others get a turn between transactions that hand over their locks",
	"plain writes yield to a claim",
	"a claim lasts as long as a slow transaction needs",
	"the operations that have waited for a key run together",
	"a conditional operation does not starve among transactions",
	"no transfer among few accounts starves",
	"no client of three coordinators starves",

	// Batches and the queue.
	"each member has its own result and receipt",
	"members with one idempotency key take effect once",
	"a member that fails or panics changes nothing",
	"a member that leaves before the commit changes nothing",
	"each member has its own limit of changes",
	"a full disk fails only the members that add data",
	"a member's foreign lock delays no other member",
	"a member whose slow function gets the batch aborted fails no other member",
	"members that lack the time for a commit delay no other member",
	"members that wait for a real version stay together",
	"the batches behind a slow member grow again",
	"no commit begins that cannot end in time",
	"a revealed version is the one that stays",
	"members whose keys depend on each other neither starve nor exceed a limit",
	"members that lock late leave an unchanged key without a version",
	"only the last writer of a batch reports the version",
	"the queue is bounded",
	"a transaction that would wait beyond its deadline is rejected at once",
	"many transactions on different keys share commits",
	"a coordinator that stops finishes its queue, and keeps nothing",

	// Other features, and limits.
	"a listing waits for locks, and hides records and receipts",
	"a watch ends the transaction of a dead coordinator",
	"a write fails after its lease has passed on",
	"renewals do not starve a write",
	"deleting a key that never existed leaves nothing on the nodes",
	"a chain forgets a failed write that a transaction has deleted unseen",
	"too many undeclared keys",
	"too large changes",
	"a key that the function computes must be valid",

	// Tenants and disks.
	"a freeze refuses changes, and finds receipts",
	"a freeze waits for a commit in flight",
	"a freeze lets others end the transaction of a dead coordinator",
	"a transaction that its function refuses, as for a quota, leaves nothing",
	"a tenant pays for the values that a transaction reads and writes",
	"the values that a transaction has replaced or deleted are erased",
	"full disks let a read apply a commit",
	"full disks let a read abort a transaction",
	"full disks take deletions",
	"full disks reject new data",

	// Receipts.
	withRecords + "records and receipts end by the running time of the nodes",
	withStamps + "a retry needs no other store, and outlasts the TTL",
	withStamps + "a last retry meets clocks that are a minute ahead",
	withStamps + "a key that is still there is not believed after its end",
	withStamps + "an attempt is held for three minutes",
	withStamps + "an attempt is held, all nodes restart, and all clocks step back",
	withStamps + "a rebuild carries the horizon, but not to other keys",
	withStamps + "a stamp from the future stores nothing",
	withStamps + "a late transaction does not stop its batch",
	withStamps + "locks go",
	withStamps + "a commit is finished after its receipt was dropped",
	withStamps + "a counter stays exact through kills, a migration, and clocks a minute apart",
}

// notAboutLocks are the scenarios that test other rules than those of locks and of a transaction's record.
var notAboutLocks = slices.Concat(
	limitScenarios, fullDiskScenarios, claimScenarios, stampScenarios, rangeScenarios, recordScenarios)

// meetingLocks names those of notAboutLocks that need a lock all the same.
var meetingLocks = []string{
	"a scan waits for the lock of an absent key",
	"a scan waits for the lock of an absent key" + beforeUpgrade,
	"a scan ends the transaction of a dead coordinator",
	withStamps + "a late unlock fences the retries",
}

// pathOnFourNodes forces locks only on a scenario that needs them, or that also runs in one round.
func (s *scenario) pathOnFourNodes() path {
	aboutLocks := !slices.ContainsFunc(notAboutLocks, func(other scenario) bool { return other.name == s.name })
	if aboutLocks || slices.Contains(meetingLocks, s.name) || slices.Contains(onEitherPath, s.name) {
		return withLocks
	}
	return asInProduction
}

// A scenario that is renamed must not lose one of its paths unnoticed.
func TestTxn_ScenariosOnEitherPathExist(t *testing.T) {
	for _, name := range slices.Concat(onEitherPath, meetingLocks) {
		if !slices.ContainsFunc(scenariosOnFourNodes, func(s scenario) bool { return s.name == name }) {
			t.Errorf("no scenario is named %q", name)
		}
	}
}
