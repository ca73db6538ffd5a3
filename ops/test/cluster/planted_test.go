//go:build mutant

package cluster_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs shows that scenarios which pass on the product fail with a
// planted bug. It must not be parallel, because the bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	// A bug may need a certain order of messages, so it gets several seeds.
	const seeds = 40
	plant := func(s scenario, bugs ...mutant.Bug) {
		test := mutant.Test{Run: func(t *testing.T, seed uint64) error {
			s.config.Seed = seed
			return cluster.Try(t, s.config, s.script)
		}}
		test.MustFind(t, mutant.Seeds(seeds), bugs...)
	}

	plant(writesSurvivePowerLoss, mutant.EarlyAck)
	plant(deleteOutvotesStaleReplica, mutant.DroppedTombstone)
	plant(formerOwnerRejectsOldRing, mutant.LowEpochs, mutant.EpochNotSent, mutant.StaleRingUntyped)
	plant(lateMessageRevivesNothing, mutant.NoMessageBound)
	plant(prepareSeesUnsyncedWrite, mutant.PrepareFromDisk)
	plant(lateAssignmentIsIgnored, mutant.AssignByAnyone)
	plant(lostRecordsAreNoticed, mutant.NewestSampleOnly)
	plant(restartIssuesOtherVersions, mutant.SameIncarnation)
	plant(tombstonesWaitForAllReplicas, mutant.CollectAtMajority)
	plant(deletionBeforeExpiryIsCollected, mutant.GarbageEntryStays)
	plant(lowWaterMarksMove, mutant.LowWaterMarksLeft)
	plant(formerOwnerIsCleaned, mutant.JoinWithoutCleanup)
	plant(latePruneDropsNothing, mutant.LatePrune)
	plant(restartRepeatsCleanup, mutant.CursorOutlivesRestart)
	plant(cancelledMigrationStartsAfresh, mutant.SharedCheckpoint)
	plant(freezeStopsCutOffCoordinator, mutant.StaleFreeze)
	plant(resizeReachesCachedTenants, mutant.StaleFactor)
	plant(rebuildWaitsForIntactReplica, mutant.ReplacementVotes, mutant.NoFence, mutant.CopyFromOne)
	plant(salvageIgnoresFormerOwners, mutant.SalvageFromFormerOwners)
	plant(deadValuesAreKnownAfterCrash, mutant.DirtyInMemory)
	plant(compactErasesDeadValues, mutant.SettlesUnrepaired)
	plant(compactWaitsForBackup, mutant.ReusesLogs, mutant.ErasesUnderSnapshot)
	plant(migrationWaitsForPromises, mutant.NoDrain, mutant.DrainsFew)
	plant(readBypassesHolderBesideRound, mutant.BypassForgetsPromise)
	plant(backupWaitsForPromises, mutant.CutsPromised)
	plant(backupKeepsOrder(slowHold), mutant.NoHold)
	plant(backupKeepsOrder(lateHold), mutant.CountsLate)
	plant(backupKeepsOrder(pausedHold), mutant.CountsExpired)
	plant(backupCoversTheRing, mutant.AnyMajority)
	plant(backupUsesItsRing, mutant.CurrentRing, mutant.FormerOwners)
	plant(chainFindsLateVersions, mutant.MarksAbsent, mutant.ChangedIsHighest)
	plant(skippingMarksOnlyConfirmedNodes, mutant.MarksUnconfirmed)
	plant(skippingNeedsCoverage, mutant.SkipsUncovered)
	plant(chainSurvivesRestart, mutant.IgnoresRestart)
	plant(chainSurvivesOverflow, mutant.IgnoresOverflow)
	plant(chainListsOldLocks, mutant.ForgetsLocks)
	plant(healingEndsSnapshots, mutant.OutlivesExcise)
	plant(restartsEndSnapshots, mutant.UnknownIsEmpty, mutant.LostSnapshotUntyped)
	plant(chainEndsWhenAllGoesBack, mutant.ConfirmsAnyMark)
	plant(chainEndsWithItsTombstones, mutant.ForgetsDrops)
	plant(olderDiskIsRebuilt, mutant.OlderDiskVotes)
	plant(agesSurviveRestarts, mutant.AgeFromStart)
	plant(fastClockStripsNothing, mutant.StripByFastestClock)
	plant(strippedIsNeverEmpty, mutant.StrippedLooksWhole)
	plant(renewedLeaseIsKept, mutant.HeldLeaseCollected)
	plant(shortLogHasNoVote, mutant.ShortLogVotes)
	plant(damageIsHealed, mutant.DiscardedRangeVotes, mutant.StaleEntryFailsScan, mutant.HeadsOutliveRecords)
	plant(damageWaitsForSources, mutant.DiscardWithoutSources)
	plant(coordinatorUsesMedianClock, mutant.OwnClock)
	plant(watchSeesUpdates, mutant.ProposalUnreported)
	plant(expiryOutlivesFailedRenewal, mutant.ExpiryByClock)
	plant(tokenCoversOnlySentChanges, mutant.TokenAhead)
	plant(watchSeesLateCommit, mutant.ReadCoversLaterReports)
	plant(resyncOutlivesFailedDelete, mutant.NewestIsCommitted)
	plant(evictedKeysAreFound, mutant.EvictedIsAbsent)
	plant(treeFollowsTheRing, mutant.EdgeMovesNoKeys)
	plant(treeSurvivesPowerLoss, mutant.OverwriteNotLogged)
	plant(loadYieldsToCommits, mutant.LoadOverwrites)
	plant(copyHonoursPromises, mutant.MinorityIsCopied)
	plant(olderMetadataIsRestored, mutant.StoreTrusted)
	plant(minorityProvesNothing, mutant.CatalogFromOne)
	plant(collectionNeedsAMajority, mutant.ReliesOnStore)
	plant(lostDisksAreRebuiltTogether, mutant.RebuildsWaitForEachOther)
	plant(unrecordedKeyspaceIsKept, mutant.AbsenceDeletes)
	plant(watchResyncsAfterHole, mutant.HolesIgnored)
	plant(deletionsOutlastDisconnection, mutant.SuccessorIsSameTenant)
	plant(halfListedTenantIsDeleted, mutant.SuccessorIsSameTenant)
	plant(strangeTokensAreErrors, mutant.UnknownIsDeleted, mutant.TokenOfAnyCluster)
	plant(unfinishedDeleteIsNotHidden, mutant.SkipsTombstones, mutant.HidesUnsettled, mutant.HidesAnyTombstone,
		mutant.DeleteKeepsGap, mutant.GapIsAVote)
	plant(rivalDeletesAreSettled, mutant.SkipsIfAllRespond)
	plant(renewedValueIsNotHidden, mutant.HidesUndecided, mutant.TrustsStripped)
	plant(gapsNeedBothRings, mutant.HidesOnOldReplicas)
	plant(oneClockHidesNothing, mutant.HidesByOneClock)
	plant(insertSplitsGap, mutant.InsertKeepsGap, mutant.SplitsInMemory)
	plant(tokenMovesBetweenScans(false).merged(), mutant.CheckTrustsNewGap)
	plant(tokenMovesBetweenScans(true).merged(), mutant.CheckIgnoresRestart)
	plant(rangeOutlastsExpiries.merged(), mutant.GapIgnoresClaim)
	plant(addedWatchMissesNothing, mutant.FilterMissesNewWatch)
	plant(silenceCostsLittle(silences["stalled disk"], false), mutant.WriteBackUnhedged)
	plant(silenceCostsLittle(silences["silent node"], false), mutant.AwaitsSilentNodes)
	plant(coordinatorsShareTheRule, mutant.CoordinatorIgnoresRule)
	plant(scansMeetEverySet, mutant.ScanOmitsSet, mutant.ScanNeedsTooFew)
	plant(cutOffReplicasListNothing, mutant.ScanTrustsOldReplicas)
	plant(listingsOutvoteStaleReplica, mutant.MergesBeyondLastKey, mutant.NodesFilterTombstones,
		mutant.ReverseRepeatsBoundary, mutant.OverwriteKeepsHead)
	plant(listingsAvoidIncompleteIndex, mutant.IncompleteIndexAnswers)
	plant(isolatedCoordinatorStepsDown, mutant.IsolationIgnored)

	// The rounds of a merged page would make up for some bugs. A search for a unique value has none either.
	unchecked := func(s scenario) scenario {
		return scenario{s.merged().config, func(c *cluster.Cluster) {
			mutant.WithoutRounds.Store(true)
			defer mutant.WithoutRounds.Store(false)
			s.script(c)
		}}
	}
	plant(entriesFollowWrites.merged(), mutant.KeepsOldTerm, mutant.RoundSkipsIndex)
	plant(entriesExpireWithTheirValues.merged(), mutant.KeepsOldHead, mutant.KeepsOldExpiry, mutant.ListsExpiredEntry)
	plant(lockedKeysAreInTheirNewPlaces.merged(), mutant.LockIsNotOpaque, mutant.AbsentIsNotOpaque,
		mutant.OnlyFilters, mutant.PlacesBeyondPage)
	plant(opaqueOnOneNodeIsEnough.merged(), mutant.DigestLacksOpaque)
	plant(unchecked(opaqueOnOneNodeIsEnough), mutant.SkipsOpaque)
	plant(crowdedKeyIsFoundOnce.merged(), mutant.SkipsCrowded, mutant.PlacesBeforePage)
	plant(unchecked(opaqueKeysShareTheInstant), mutant.OpaqueEarlier, mutant.OpaqueLater)
	plant(unchecked(continuedPageKeepsOpaque), mutant.ContinuationLosesOpaque)
	plant(unchecked(valueBelongsToItsEntry), mutant.LaterValue)
	plant(queryNeedsThreeOfFive.merged(), mutant.ScanNeedsTooFew, mutant.SkipsMinority)
	plant(staleEntriesEndNoQuery.merged(), mutant.StretchOfLongestPage, mutant.ShortPageEnds)
	plant(unchecked(staleEntriesEndNoQuery), mutant.KeepsPlace)
	plant(cursorFollowsTheLastResult.merged(), mutant.CursorPastCut)
	plant(resultOfFailedPutLasts.merged(), mutant.TrustsLoneEntry)
	plant(resultOfUndecidedRoundLasts.merged(), mutant.TrustsEntryOfRound)
	plant(queryNeedsBothRings.merged(), mutant.ScanTrustsOldReplicas, mutant.TrustsEntryOfOldReplicas)
	plant(unchecked(queryNeedsBothRings), mutant.SkipsByNewRing)
	plant(lostDiskHidesNoKey.merged(), mutant.ReplacementVotes)
	plant(unchecked(lostDiskHidesNoKey), mutant.SkipsByLostDisk)
	plant(buildFollowsWrites, mutant.IdleWhileBuilding, mutant.BuildsFromOldRead)
	plant(unbuiltIndexServesNoPart, mutant.ServesWhileBuilding)
	plant(unknownIndexIsNotEmpty, mutant.UnknownIndexIsEmpty)
	plant(loadedTenantShowsUniqueIndex, mutant.LoadVouchesForAll)

	plant(keysLeaveInOrder.merged(), mutant.LogsNoRemoval)
	plant(keysEnterInOrder.merged(), mutant.IdenticalIsEnough, mutant.ChecksOneNode)
	plant(restartIsAChange.merged(), mutant.QuietAtStart, mutant.CheckSpansRestart)
	plant(thirdReplicaIsAsked.merged(), mutant.KeepsSparing)
	plant(keysDodgeTheirReads.merged(), mutant.CameAndWent)
	plant(unvouchedKeyIsReadAgain.merged(), mutant.ReadsOnce)
	plant(lockedKeysAreInTheirNewPlaces.merged(), mutant.PageIgnoresLocks)
	plant(lockComesAfterTheScan.merged(), mutant.AwaitsOnlyAtFirst)
	plant(putReplacesAwaitedLock.merged(), mutant.PutEndsLock)

	plant(passedWrite, mutant.PassedWriteUnlogged)
	plant(removalOnOneReplica, mutant.NoDigest)
	plant(fiveReplicasVouch, mutant.OneVoucher)
	plant(extensionOnTheThirdReplica, mutant.DoubtsNothing)
	plant(extensionOfAStrippedValue, mutant.StripsUnsettled)
	plant(shownVersionSurvivesTheMove, mutant.CopiesOnce)
	plant(lastJointEpochNeedsBothRings, mutant.ReadsOldRingToTheEnd)
	plant(rangeOutlastsExpiries, mutant.ExpiriesIgnoreClaims)
}

// TestPlantedBugsUnderRandomFaults shows that the random faults find bugs without being directed at them.
func TestPlantedBugsUnderRandomFaults(t *testing.T) {
	merging := func(run *randomRun) {
		withPartitions(run)
		run.BeforeUpgrade = true
	}
	for _, tc := range []struct {
		bug      mutant.Bug
		adjust   func(*randomRun)
		workload cluster.Workload
		symptom  string
	}{
		{mutant.ScanTrustsOldReplicas, withPartitions, cluster.Inserts(3), "missed the key"},
		{mutant.RoundOutlastsExpiry, mostlyTogether, cluster.Seats(), "its cart, and released by a transaction"},
		{mutant.LockIsNotOpaque, merging, cluster.Queries(), "must appear exactly once"},
		{mutant.IgnoresGuard, mostlyTogether, cluster.UniqueValues(), "two keys share a name"},
	} {
		test := mutant.Test{Symptom: tc.symptom, Run: func(t *testing.T, seed uint64) error {
			run := newRandomRun(seed)
			tc.adjust(run)
			return cluster.Try(t, run.Config, randomFaults(run, []cluster.Workload{tc.workload}))
		}}
		// Only a few runs in a hundred find the first bug, and no seed does so every time.
		test.MustFind(t, mutant.Seeds(1000), tc.bug)
	}
}

// The key has an entry at one moment, and is opaque at the next. The writer passes all claims, so only a page
// without rounds can end.
var opaqueKeysShareTheInstant = indexed(oneReplica, "tags[]", func(c *cluster.Cluster) {
	c.Put("k", withTags(1))
	c.Client(time.Millisecond, func() { putOn(c, "k", withTags(1+c.Rand.IntN(2)*term.MaxElements), "n1") })
	for range 30 {
		expectFound(c, byTag(10), "k")
	}
})
