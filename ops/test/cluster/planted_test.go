//go:build mutant

package cluster_test

import (
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs shows that scenarios which pass on the product fail with a
// planted bug. It must not be parallel, because the bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	// A bug may need a certain order of messages, so it gets several seeds.
	const seeds = 40
	for _, tc := range []struct {
		name string
		bug  mutant.Bug
		scenario
	}{
		{"EarlyAck", mutant.EarlyAck, writesSurvivePowerLoss},
		{"DroppedTombstone", mutant.DroppedTombstone, deleteOutvotesStaleReplica},
		{"LowEpochs", mutant.LowEpochs, formerOwnerRejectsOldRing},
		{"NoMessageBound", mutant.NoMessageBound, lateMessageRevivesNothing},
		{"PrepareFromDisk", mutant.PrepareFromDisk, prepareSeesUnsyncedWrite},
		{"AssignByAnyone", mutant.AssignByAnyone, lateAssignmentIsIgnored},
		{"NewestSampleOnly", mutant.NewestSampleOnly, lostRecordsAreNoticed},
		{"SameIncarnation", mutant.SameIncarnation, restartIssuesOtherVersions},
		{"CollectAtMajority", mutant.CollectAtMajority, tombstonesWaitForAllReplicas},
		{"GarbageEntryStays", mutant.GarbageEntryStays, deletionBeforeExpiryIsCollected},
		{"LowWaterMarksLeft", mutant.LowWaterMarksLeft, lowWaterMarksMove},
		{"JoinWithoutCleanup", mutant.JoinWithoutCleanup, formerOwnerIsCleaned},
		{"LatePrune", mutant.LatePrune, latePruneDropsNothing},
		{"CursorOutlivesRestart", mutant.CursorOutlivesRestart, restartRepeatsCleanup},
		{"SharedCheckpoint", mutant.SharedCheckpoint, cancelledMigrationStartsAfresh},
		{"StaleFreeze", mutant.StaleFreeze, freezeStopsCutOffCoordinator},
		{"StaleFactor", mutant.StaleFactor, resizeReachesCachedTenants},
		{"ReplacementVotes", mutant.ReplacementVotes, rebuildWaitsForIntactReplica},
		{"NoFence", mutant.NoFence, rebuildWaitsForIntactReplica},
		{"CopyFromOne", mutant.CopyFromOne, rebuildWaitsForIntactReplica},
		{"SalvageFromFormerOwners", mutant.SalvageFromFormerOwners, salvageIgnoresFormerOwners},
		{"DirtyInMemory", mutant.DirtyInMemory, deadValuesAreKnownAfterCrash},
		{"SettlesUnrepaired", mutant.SettlesUnrepaired, compactErasesDeadValues},
		{"ReusesLogs", mutant.ReusesLogs, compactWaitsForBackup},
		{"ErasesUnderSnapshot", mutant.ErasesUnderSnapshot, compactWaitsForBackup},
		{"NoDrain", mutant.NoDrain, migrationWaitsForPromises},
		{"DrainsFew", mutant.DrainsFew, migrationWaitsForPromises},
		{"BypassForgetsPromise", mutant.BypassForgetsPromise, readBypassesHolderBesideRound},
		{"CutsPromised", mutant.CutsPromised, backupWaitsForPromises},
		{"NoHold", mutant.NoHold, backupKeepsOrder(slowHold)},
		{"CountsLate", mutant.CountsLate, backupKeepsOrder(lateHold)},
		{"CountsExpired", mutant.CountsExpired, backupKeepsOrder(pausedHold)},
		{"AnyMajority", mutant.AnyMajority, backupCoversTheRing},
		{"CurrentRing", mutant.CurrentRing, backupUsesItsRing},
		{"FormerOwners", mutant.FormerOwners, backupUsesItsRing},
		{"MarksAbsent", mutant.MarksAbsent, chainFindsLateVersions},
		{"MarksUnconfirmed", mutant.MarksUnconfirmed, skippingMarksOnlyConfirmedNodes},
		{"SkipsUncovered", mutant.SkipsUncovered, skippingNeedsCoverage},
		{"ChangedIsHighest", mutant.ChangedIsHighest, chainFindsLateVersions},
		{"IgnoresRestart", mutant.IgnoresRestart, chainSurvivesRestart},
		{"IgnoresOverflow", mutant.IgnoresOverflow, chainSurvivesOverflow},
		{"ForgetsLocks", mutant.ForgetsLocks, chainListsOldLocks},
		{"OutlivesExcise", mutant.OutlivesExcise, healingEndsSnapshots},
		{"UnknownIsEmpty", mutant.UnknownIsEmpty, restartsEndSnapshots},
		{"ConfirmsAnyMark", mutant.ConfirmsAnyMark, chainEndsWhenAllGoesBack},
		{"ForgetsDrops", mutant.ForgetsDrops, chainEndsWithItsTombstones},
		{"OlderDiskVotes", mutant.OlderDiskVotes, olderDiskIsRebuilt},
		{"AgeFromStart", mutant.AgeFromStart, agesSurviveRestarts},
		{"StripByFastestClock", mutant.StripByFastestClock, fastClockStripsNothing},
		{"StrippedLooksWhole", mutant.StrippedLooksWhole, strippedIsNeverEmpty},
		{"HeldLeaseCollected", mutant.HeldLeaseCollected, renewedLeaseIsKept},
		{"ShortLogVotes", mutant.ShortLogVotes, shortLogHasNoVote},
		{"DiscardedRangeVotes", mutant.DiscardedRangeVotes, damageIsHealed},
		{"DiscardWithoutSources", mutant.DiscardWithoutSources, damageWaitsForSources},
		{"OwnClock", mutant.OwnClock, coordinatorUsesMedianClock},
		{"ProposalUnreported", mutant.ProposalUnreported, watchSeesUpdates},
		{"ExpiryByClock", mutant.ExpiryByClock, expiryOutlivesFailedRenewal},
		{"TokenAhead", mutant.TokenAhead, tokenCoversOnlySentChanges},
		{"ReadCoversLaterReports", mutant.ReadCoversLaterReports, watchSeesLateCommit},
		{"NewestIsCommitted", mutant.NewestIsCommitted, resyncOutlivesFailedDelete},
		{"EvictedIsAbsent", mutant.EvictedIsAbsent, evictedKeysAreFound},
		{"EdgeMovesNoKeys", mutant.EdgeMovesNoKeys, treeFollowsTheRing},
		{"OverwriteNotLogged", mutant.OverwriteNotLogged, treeSurvivesPowerLoss},
		{"LoadOverwrites", mutant.LoadOverwrites, loadYieldsToCommits},
		{"MinorityIsCopied", mutant.MinorityIsCopied, copyHonoursPromises},
		{"StoreTrusted", mutant.StoreTrusted, olderMetadataIsRestored},
		{"CatalogFromOne", mutant.CatalogFromOne, minorityProvesNothing},
		{"ReliesOnStore", mutant.ReliesOnStore, collectionNeedsAMajority},
		{"RebuildsWaitForEachOther", mutant.RebuildsWaitForEachOther, lostDisksAreRebuiltTogether},
		{"AbsenceDeletes", mutant.AbsenceDeletes, unrecordedKeyspaceIsKept},
		{"GapsIgnored", mutant.GapsIgnored, watchResyncsAfterGap},
		{"FilterMissesNewWatch", mutant.FilterMissesNewWatch, addedWatchMissesNothing},
		{"WriteBackUnhedged", mutant.WriteBackUnhedged, silenceCostsLittle(silences["stalled disk"], false)},
		{"AwaitsSilentNodes", mutant.AwaitsSilentNodes, silenceCostsLittle(silences["silent node"], false)},
		{"CoordinatorIgnoresRule", mutant.CoordinatorIgnoresRule, coordinatorsShareTheRule},
		{"ScanOmitsSet", mutant.ScanOmitsSet, scansMeetEverySet},
		{"ScanNeedsTooFew", mutant.ScanNeedsTooFew, scansMeetEverySet},
		{"ScanTrustsOldReplicas", mutant.ScanTrustsOldReplicas, cutOffReplicasListNothing},
		{"MergesBeyondLastKey", mutant.MergesBeyondLastKey, listingsOutvoteStaleReplica},
		{"NodesFilterTombstones", mutant.NodesFilterTombstones, listingsOutvoteStaleReplica},
		{"ReverseRepeatsBoundary", mutant.ReverseRepeatsBoundary, listingsOutvoteStaleReplica},
		{"IncompleteIndexAnswers", mutant.IncompleteIndexAnswers, listingsAvoidIncompleteIndex},
		{"StaleEntryFailsScan", mutant.StaleEntryFailsScan, damageIsHealed},
		{"OverwriteKeepsHead", mutant.OverwriteKeepsHead, listingsOutvoteStaleReplica},
		{"HeadsOutliveRecords", mutant.HeadsOutliveRecords, damageIsHealed},
		{"IsolationIgnored", mutant.IsolationIgnored, isolatedCoordinatorStepsDown},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mutant.Planted = tc.bug
			defer func() { mutant.Planted = mutant.None }()
			for seed := range uint64(seeds) {
				tc.config.Seed = seed
				if err := cluster.Try(t, tc.config, tc.script); err != nil {
					t.Logf("found with %.200s", strings.Join(strings.SplitN(err.Error(), "\n", 3)[:2], " "))
					return
				}
			}
			t.Errorf("not found with %d seeds", seeds)
		})
	}
}

// TestPlantedBugsUnderRandomFaults shows that the random faults find bugs without being directed at them.
func TestPlantedBugsUnderRandomFaults(t *testing.T) {
	for _, tc := range []struct {
		name     string
		bug      mutant.Bug
		adjust   func(*randomRun)
		workload cluster.Workload
		symptom  string
	}{
		{"ScanTrustsOldReplicas", mutant.ScanTrustsOldReplicas, withPartitions, cluster.Inserts(3), "missed the key"},
		{"ExpiryIsNoChange", mutant.ExpiryIsNoChange, mostlyTogether, cluster.Seats(), "both paid for"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mutant.Planted = tc.bug
			defer func() { mutant.Planted = mutant.None }()
			const seeds = 100
			for seed := range uint64(seeds) {
				run := newRandomRun(seed + 1)
				tc.adjust(run)
				err := cluster.Try(t, run.Config, randomFaults(run, []cluster.Workload{tc.workload}))
				if err != nil && strings.Contains(err.Error(), tc.symptom) {
					t.Logf("found with seed %d", run.Seed)
					return
				}
			}
			t.Errorf("not found with %d seeds", seeds)
		})
	}
}
