// Package mutant names the bugs that testdata/planted.patch plants in the product, to show that
// the tests find each bug. The product itself never imports this package.
//
// The script go.sh runs the go command on the patched product, and "make planted" runs the tests.
package mutant

import "sync/atomic"

// Planted is the bug that is active in a patched product. A Test sets Planted while nothing else runs.
var Planted Bug

// WithoutRounds makes each page of a patched product a single scan, as the search for a unique value is.
var WithoutRounds atomic.Bool

// Bug is one bug that can be planted. Its value is a sentence that says what goes wrong.
type Bug string

// None stands for the product without any planted bug.
const None Bug = ""

// Versions and clocks.
const (
	WallClock       Bug = "a timestamp is the wall clock, whatever was seen"
	ProcessClock    Bug = "a timestamp far ahead raises the process clock"
	SharedTimestamp Bug = "the HLC forgets what it has issued"
	SameIncarnation Bug = "a restarted coordinator writes under its former identity"
	CounterIdentity Bug = "a version's identity is its writer's counter"
	TombstoneAbsent Bug = "a tombstone counts as absent when versions are compared"
	OwnClock        Bug = "a coordinator does not correct its clock"
)

// Plain writes and reads.
const (
	BlindApply             Bug = "a replica stores without comparing"
	EarlyAck               Bug = "a node acknowledges a write without syncing its log"
	DroppedTombstone       Bug = "a node deletes a key without keeping a tombstone"
	ClocksAtOne            Bug = "a quorum write reads its clock from one replica"
	LiveMajority           Bug = "a majority of the replicas that are up is enough"
	HintAcks               Bug = "a hint counts as an acknowledgement"
	RejectedHinted         Bug = "a write that was rejected leaves hints"
	NewIdentity            Bug = "a version that was rejected is sent again with a new timestamp"
	FailedNotApplied       Bug = "every failed write says that it is not applied"
	GoneNotApplied         Bug = "a write whose client has gone says that it is not applied"
	FirstResponse          Bug = "a read trusts its first response"
	ReadAtOne              Bug = "a quorum read asks one replica"
	RespondBeforeWriteBack Bug = "a read responds before its write-back"
	NoWriteBack            Bug = "a read writes nothing back"
	HigherIsHolder         Bug = "a read counts a replica with a higher version as a holder"
	RepairNewTimestamp     Bug = "a repair gives the version a new timestamp"
	RepairAsWrite          Bug = "a repair may be rejected for its timestamp"
	WriteBackUnhedged      Bug = "a write-back asks no further replica if one is silent"
	AwaitsSilentNodes      Bug = "a call to all nodes waits for the silent ones, although enough have responded"
	IsolationIgnored       Bug = "a coordinator that is cut off from the nodes never counts as isolated"
)

// Idempotency records.
const (
	AssignAfterSend   Bug = "the version is assigned after the fan-out"
	NoAssignment      Bug = "no version is assigned: a record is reserved, then done"
	RetryAssignsAgain Bug = "a retry issues a version of its own"
	UnassignedSent    Bug = "a version whose reservation had ended is sent all the same"
	AssignByAnyone    Bug = "an attempt assigns a version to the reservation of another attempt"
	NewestSampleOnly  Bug = "a single sample has to show whether the idempotency store has lost records"
	NoFingerprint     Bug = "the fingerprint is ignored"
	PlainAssignment   Bug = "an assignment overwrites an existing idempotency record"
	ReserveAtOne      Bug = "a reservation looks for the idempotency record on one replica"
	RecordsVisible    Bug = "idempotency records count as keys of the user"
	NotCopied         Bug = "the scans of maintenance skip stamped keys"
)

// The store of responses.
const (
	NoClusterInName    Bug = "the name of an entry lacks the id of the cluster"
	EntryIgnoresUndo   Bug = "an entry answers a retry whose write was undone"
	StoresBeforeCommit Bug = "an entry is stored although its write has not met its level"
	EntryOutlivesNodes Bug = "an entry answers a retry although the nodes have gone back"
	OldWayGoesOn       Bug = "an attempt follows the old store's record after the upgrade"
)

// Migrations.
const (
	CurrentSetOnly        Bug = "in a joint epoch, a majority of the current replicas is enough"
	PendingSetOnly        Bug = "in a joint epoch, a majority of the pending replicas is enough"
	ReadCurrentSet        Bug = "in a joint epoch, a read trusts the current replicas"
	WriteBackCurrentSet   Bug = "in a joint epoch, a write-back goes to the current replicas"
	MixedEpochs           Bug = "a phase adds up responses of two rings"
	LowEpochs             Bug = "a node accepts calls with an outdated epoch"
	SharedCheckpoint      Bug = "a migration resumes from the checkpoint of another migration"
	LowWaterMarksLeft     Bug = "a migration leaves the low-water marks behind"
	JoinWithoutCleanup    Bug = "a node regains a range while it still has old keys of that range"
	LatePrune             Bug = "a node prunes by a ring that is outdated"
	CursorOutlivesRestart Bug = "a cleanup goes on after a restart that may have undone its drops"
	NoFence               Bug = "a migration copies before enough old replicas reject the old ring"
	CopyFromOne           Bug = "a copy is made from one replica"
	MinorityIsCopied      Bug = "a migration takes a version for committed that only a minority holds"
	NoDrain               Bug = "a migration does not wait for multi-key promises"
	DrainsFew             Bug = "a migration waits for the multi-key promises of only one node"
)

// Lost and damaged disks.
const (
	SurvivorsTooFew          Bug = "fewer survivors than a fence respond for a lost node"
	ReplacementVotes         Bug = "a replacement votes before it is rebuilt"
	RebuildsWaitForEachOther Bug = "the rebuild of one lost disk waits for another lost disk"
	OlderDiskVotes           Bug = "an older copy of a disk votes"
	ShortLogVotes            Bug = "a node votes although its log has lost acknowledged commits"
	DiscardedRangeVotes      Bug = "a node votes for a damaged range that it has discarded"
	DiscardWithoutSources    Bug = "a damaged range is discarded while too few replicas can supply it"
)

// The catalog and the tenants.
const (
	StaleFreeze            Bug = "a coordinator that is cut off still writes to a frozen tenant"
	StaleFactor            Bug = "a tenant's replication factor is taken from an outdated cache"
	CoordinatorIgnoresRule Bug = "one coordinator places keys without the tenant's partition rule"
	StoreTrusted           Bug = "the metadata store is believed although the nodes know a later catalog"
	CatalogFromOne         Bug = "one node's copy of the catalog counts as that of a majority"
	ReliesOnStore          Bug = "data is removed because of a fact that only the metadata store has"
	FillsEmptyStore        Bug = "an empty metadata store is filled without an operator's command"
	FoundsWhileSilent      Bug = "a cluster is founded although some nodes have not responded"
	AbsenceDeletes         Bug = "a tenant without a record counts as deleted"
)

// Garbage collection and erasure.
const (
	CollectAtMajority   Bug = "a tombstone is dropped once a majority holds it"
	GarbageEntryStays   Bug = "the deletion of an expiring value leaves the index of garbage as it was"
	NoMessageBound      Bug = "a node accepts a write however long it has been under way"
	LowWaterMarkIgnored Bug = "a write ignores the low-water mark"
	AgeFromStart        Bug = "the age of a record begins again when its node restarts"
	StripByFastestClock Bug = "the fastest clock decides which values have expired and are stripped"
	StrippedLooksWhole  Bug = "a stripped value passes for an empty one"
	HeldLeaseCollected  Bug = "a lease is collected although it has been renewed"
	DirtyInMemory       Bug = "a node forgets where it has dead values when it restarts"
	ReusesLogs          Bug = "an erasure reuses log files that hold dead values"
	ErasesUnderSnapshot Bug = "an erasure ends while a snapshot keeps dead values"
	SettlesUnrepaired   Bug = "an erasure does not repair the replicas first"
)

// Paxos on one key.
const (
	AnyBallot               Bug = "a replica promises lower ballots than it has promised"
	PlainPasses             Bug = "plain writes ignore promises"
	AckBelowHeld            Bug = "a replica acknowledges a proposal below the version that it holds"
	BallotBelowHeld         Bug = "a ballot may be below the version that a replica holds"
	BallotBelowLowWaterMark Bug = "a ballot may be below the low-water mark"
	PrepareFromDisk         Bug = "a prepare overlooks an earlier write of its batch"
	PromiseInMemory         Bug = "a replica forgets its promises when it restarts"
	RepairDecides           Bug = "a repair spreads versions that are not committed"
	RejectsUncommitted      Bug = "a condition is rejected because of a version that is not committed"
	RejectionKeepsProposal  Bug = "a rejection leaves an earlier proposal alive"
	ForgetsAttempts         Bug = "a lost proposal is not looked for"
	WritesAgain             Bug = "a preempted write is not looked for"
	Guesses                 Bug = "an attempt that the history cannot show counts as lost"
	LateComers              Bug = "a request that has its response takes effect"
	OneName                 Bug = "changes that were proposed together have one version"
	LeaseByWall             Bug = "a lease ends by the coordinator's clock"
	ExpiryUnsettledByRead   Bug = "a read reports an expiry while an update may be extending the value"
	ExpiryUnsettledByUpdate Bug = "an update reports an expiry while another may be extending the value"
	ExpiryDuringRound       Bug = "an update reports an expiry that came after its promises"
	LoserStays              Bug = "a read leaves a version that has lost"
	SameToken               Bug = "two holders of a lease get the same fencing token"
)

// Watches.
const (
	ProposalUnreported     Bug = "a node does not log conditional writes for watches"
	TokenAhead             Bug = "a resume token covers changes that have not been sent"
	ExpiryByClock          Bug = "a watch reports an expiry without reading the key again"
	HolesIgnored           Bug = "a watch goes on although a change of the ring has left a hole in its logs"
	FilterMissesNewWatch   Bug = "a new watch relies on a poll whose filter lacks its prefix"
	ReadCoversLaterReports Bug = "a watch reuses a read that began before the change was reported"
	NewestIsCommitted      Bug = "the newest version that a scan finds counts as committed"
	TokenPassesLock        Bug = "a resume token passes a key that is still locked"
	SuccessorIsSameTenant  Bug = "a watch over many tenants takes a successor for the tenant of its token"
	UnknownIsDeleted       Bug = "a watch over many tenants reports a tenant that it does not know as deleted"
	TokenOfAnyCluster      Bug = "a watch over many tenants accepts the token of another cluster"
)

// A node's cache and hash tree.
const (
	LoadOverwrites     Bug = "the loading of the cache overwrites a newer version"
	EvictedIsAbsent    Bug = "a key that the cache has evicted counts as absent"
	EdgeMovesNoKeys    Bug = "a leaf of the hash tree is split, and all its keys count for one side"
	OverwriteNotLogged Bug = "the log of the hash tree omits the new hash of an overwritten key"
)

// Backups.
const (
	SalvageFromFormerOwners Bug = "a salvage takes versions from nodes that no longer own the key"
	CutsPromised            Bug = "a snapshot is taken while multi-key promises are open"
	NoHold                  Bug = "a node goes on committing while the others take their snapshots"
	CountsLate              Bug = "a node counts for a backup although its hold was not confirmed"
	CountsExpired           Bug = "a snapshot counts although its hold ran out before the release"
	AnyMajority             Bug = "any majority of the nodes counts as covering the ring"
	CurrentRing             Bug = "a backup is read by the current ring, and not by that of its snapshots"
	FormerOwners            Bug = "a backup takes versions from nodes that no longer own the key"
	MarksAbsent             Bug = "the mark of a backup advances for a node that an export has missed"
	MarksUnconfirmed        Bug = "the mark of a backup advances for a node that has not confirmed the base"
	SkipsUncovered          Bug = "a backup skips a tenant although too few nodes say that it is unchanged"
	ChangedIsHighest        Bug = "an incremental backup takes a changed version for the key's highest"
	OutlivesExcise          Bug = "a snapshot stays in use after a damaged range was cut out of it"
	UnknownIsEmpty          Bug = "a snapshot that a node has lost reads as empty"
	ConfirmsAnyMark         Bug = "a node confirms the mark of a backup that it does not remember"
	ForgetsDrops            Bug = "a chain of backups goes on although it lacks tombstones that were dropped"
	IgnoresRestart          Bug = "the journal of changed keys is trusted across a restart"
	IgnoresOverflow         Bug = "the journal of changed keys is trusted after it has evicted entries"
	ForgetsLocks            Bug = "the journal forgets the keys that were locked in the last backup"
)

// Backups beside transactions.
const (
	RestoreOverLock Bug = "a restore replaces a locked version"
	TrustsUndecided Bug = "a restored version that was undecided replaces a committed one"
	LiveKeys        Bug = "a backup reads the current keys, and not the snapshots"
	ReadsCache      Bug = "a read of a snapshot is served from the cache of current versions"
	IgnoresRecord   Bug = "a backup omits the committed change of a key that is still locked"
	LiveRecord      Bug = "a backup reads a transaction's current record, and not that of the snapshots"
	VerdictTwice    Bug = "a resumed export judges a transaction anew"
	SkipsLocked     Bug = "an incremental backup skips a key that was locked before its base"
	DropsEmpty      Bug = "an incremental backup omits a key that was locked, but never written"
)

// Undo.
const (
	DiffByVersion       Bug = "two backups of a key are compared by version, and not by content"
	ComparesBallot      Bug = "an undo takes a version that was proposed again for a later change"
	ComparesValue       Bug = "an undo overlooks a later write of the same value"
	TrustsUndecidedID   Bug = "an undo trusts the id that an export gave to an undecided version"
	UndoesToFirstBackup Bug = "an undo by subject goes back to the first backup, past the writes of others"
)

// Listings.
const (
	ScanOmitsSet           Bug = "a scan needs a quorum of only its first replica set"
	ScanNeedsTooFew        Bug = "a scan needs one replica too few"
	ScanTrustsOldReplicas  Bug = "a scan during a migration needs only the old replicas"
	MergesBeyondLastKey    Bug = "a listing merges beyond the end of the shortest page"
	NodesFilterTombstones  Bug = "a node leaves tombstones out of a listing"
	ReverseRepeatsBoundary Bug = "a reversed listing repeats the last key of the previous page"
	IncompleteIndexAnswers Bug = "a node lists keys from an index that is incomplete"
	StaleEntryFailsScan    Bug = "an entry of the index without a record fails a listing"
	OverwriteKeepsHead     Bug = "an overwrite leaves the old version in the index of names"
	HeadsOutliveRecords    Bug = "the index of names keeps the versions of records that were lost"
)

// Transactions in one round.
const (
	ReadKeysFree           Bug = "an accept ends the promise for the keys that a transaction only reads"
	LowRoundBallot         Bug = "a replica promises a multi-key ballot that is too low"
	RoundPassesLock        Bug = "a transaction gets a promise for a locked key"
	PromiseNotKept         Bug = "a multi-key promise does not reach the disk"
	PromiseNotStored       Bug = "a node leaves a multi-key promise out of its commit"
	PromiseEndsWithRelease Bug = "a multi-key promise makes no promise for each key"
	RoundTrustsHighest     Bug = "a transaction builds on a version that only a minority holds"
	RoundTrustsExpired     Bug = "a transaction reports an expiry while an update may extend it"
	RoundOutlastsExpiry    Bug = "a transaction with a live, expiring value and another key commits in one round"
	BatchOutlastsExpiry    Bug = "a round overlooks an expiry that an earlier member of its batch has set"
	AcceptsSome            Bug = "a replica accepts a round of which it stores only some versions"
	TornAccept             Bug = "a node stores the versions of one round in two commits"
	ReleasesAtAccept       Bug = "an accept ends its multi-key promise"
	AcceptsBare            Bug = "a replica accepts a round without a promise"
	ReleasesInDoubt        Bug = "a transaction releases its promises after a failed proposal"
	ReleasesAny            Bug = "a release ends the promise of another ballot"
	RunsAgainInDoubt       Bug = "a transaction takes a failed proposal for lost"
	WritesPassRound        Bug = "plain writes pass a multi-key promise"
	UpdatesPassRound       Bug = "conditional writes pass a multi-key promise"
	CopiesAlone            Bug = "a read writes back one version of an undecided round"
	ExpiryIgnoresRound     Bug = "a read reports an expiry beside a multi-key promise"
	ReleaseHidesProposal   Bug = "a release ends the warning of a proposal that was missed"
	NobodyRecovers         Bug = "a request that meets an overdue promise starts no recovery"
	RecoversOneKey         Bug = "a recovery takes over a promise without all of its keys"
	RecoveryTrustsMajority Bug = "a recovery skips a key on which a majority agrees"
	LeavesSmall            Bug = "a recovery leaves a small value of a majority alone"
	LeavesMinority         Bug = "a recovery leaves a large value of a minority alone"
	FixedThreshold         Bug = "a round builds on a value that recoveries leave alone"
	RecoveryGivesUp        Bug = "a recovery that fails releases its promises"
	ProposesBelowWrite     Bug = "a rejected write goes on with a ballot below its version"
	BypassForgetsPromise   Bug = "a read that goes on without a silent replica forgets the promises of others"
	TriesOnce              Bug = "a batch takes locks after a single refused round"
)

// Locks.
const (
	LockRenames      Bug = "a lock gives its key another version"
	LockTicksClock   Bug = "a lock advances its key's vector clock"
	BatchHidesLock   Bug = "an update overlooks a lock that an earlier update of its batch has set"
	BatchIsNoAttempt Bug = "a change that was proposed together with a lock is not looked for"
	CopyDropsLock    Bug = "a version that is proposed again loses its lock"
	KeepsLock        Bug = "a plain write keeps the lock that it should replace"
	CollectsLocks    Bug = "a locked key is collected as garbage"
	EditsThrough     Bug = "a conditional operation ignores a lock"
	ReadsUnder       Bug = "a read returns the value under a lock"
	ReadsAbsent      Bug = "a read reports a locked key as absent without waiting"
	ReadsWhileOpen   Bug = "a read returns the value under a lock while the transaction's record is open"
	ExpiryAfterWait  Bug = "a read judges an expiry by the time after its wait for a lock"
)

// The check and the commit of a transaction with locks.
const (
	LocksFirst       Bug = "a transaction locks its keys before it opens its record"
	TrustsLocks      Bug = "the check skips the keys that the transaction has locked"
	TrustsReads      Bug = "the check skips the keys that the transaction only reads"
	IgnoresLocks     Bug = "a transaction ignores another's lock on a key that it only reads"
	AbsentIsSame     Bug = "the check overlooks that an absent key was created and deleted"
	SameRecordAgain  Bug = "a record that has failed is used again at once"
	NowAfterCheck    Bug = "a transaction takes its time from after the check"
	ExpiryIsNoChange Bug = "a transaction that finds a value expired does not check its keys again"
	ChecksLate       Bug = "a transaction may check its keys after the write timeout"
	CommitsAnyway    Bug = "a transaction commits although it has been aborted"
	AnyoneJoins      Bug = "an update joins a prepared round without an invitation"
	RetriesInDoubt   Bug = "a transaction runs again after a commit in doubt"
	RollsBackInDoubt Bug = "a transaction unlocks its keys unchanged after a commit in doubt"
	TrustsToken      Bug = "the check overlooks that a lease has another holder"
	RenewalIsChange  Bug = "the renewal of a lease fails the check"
)

// Unlocking, and the recovery of transactions.
const (
	UnlocksAny       Bug = "an unlock removes the lock of another transaction"
	AppliesAlways    Bug = "an unlock applies its change although the lock is gone"
	NoAbort          Bug = "a waiter removes a lock without aborting its transaction"
	AbortsCommitted  Bug = "a waiter aborts a transaction that has committed"
	WaitsForever     Bug = "a waiter never resolves the lock of a dead coordinator"
	LeavesEarly      Bug = "a lock stays unresolved once its waiters have gone"
	RecordReadPerKey Bug = "a transaction's record is read anew for each locked key"
	ReusesEarly      Bug = "a record is used again before its keys are unlocked"
	DropsRecord      Bug = "a committed record is replaced before its changes are applied"
	NoSweep          Bug = "garbage collection resolves no abandoned locks and records"
)

// Batches of transactions, and contention.
const (
	ReceiptAfter        Bug = "a receipt is written after its transaction's commit"
	RespondsEarly       Bug = "a member without changes gets its response before the batch commits"
	KeepsFailedChanges  Bug = "a batch commits the changes of a function that has failed"
	KeepsLeaversChanges Bug = "a batch commits the changes of a member that has left"
	JoinsAfterCheck     Bug = "a member joins a batch after the check"
	ReceiptMissing      Bug = "the commit of a batch lacks the receipt of one member"
	RevealsProvisional  Bug = "a member reports the provisional version of an earlier member's change"
	HoldsOn             Bug = "a batch keeps its locks while it waits for an older request"
	NoClaims            Bug = "a request that waits claims no keys"
	ShortClaims         Bug = "a claim lasts a few round trips, however long its transaction takes"
	WritesPushIn        Bug = "a plain write ignores an older claim"
	OneWaitsLikeQuorum  Bug = "a read at level one waits for a lock as long as a quorum read does"
	ClaimsUndisturbed   Bug = "a transaction makes claims although nobody has disturbed it"
	KeepsClaims         Bug = "a transaction leaves its claims to expire"
)

// Ranges in transactions.
const (
	ScansFew          Bug = "the scan of a range uses the response of one node"
	ScansOldRing      Bug = "the scan of a range states no epoch"
	LongestPage       Bug = "the scan of a range ends as soon as one node has no more keys"
	TrustsMinority    Bug = "the scan of a range trusts a value that only a minority holds"
	TrustsTombstone   Bug = "the scan of a range trusts a tombstone that only a minority holds"
	TrustsExpired     Bug = "the scan of a range reports an expiry while an update may extend the value"
	ChecksKnownKeys   Bug = "the check of a range overlooks new keys"
	SkipsDead         Bug = "the check of a range ignores tombstones"
	AnyReach          Bug = "the check of a range confirms names that the first scan has not reached"
	ScansLate         Bug = "a transaction may check its ranges after the write timeout"
	SkipsLockedAbsent Bug = "the scan of a range ignores the lock of an absent key"
	ShortSpan         Bug = "a function takes the scanned part of a range for the whole"
	NewestVersion     Bug = "the version of a range is that of its newest key"
	DeletesUnchecked  Bug = "a transaction that changes keys of a range does not check the range"
)

// Placeholders, which the lock of an absent key leaves.
const (
	ListsPlaceholders     Bug = "a node sends placeholders in a listing"
	KeepsPlaceholders     Bug = "an unlock does not report its placeholder to garbage collection"
	LockIsPlaceholder     Bug = "an absent key that is still locked counts as a placeholder"
	DeletionIsPlaceholder Bug = "the tombstone of a deletion counts as a placeholder"
	DropsPlaceholderEarly Bug = "a placeholder is dropped while a replica is unavailable"
	IgnoresPins           Bug = "a node drops a placeholder that the next backup needs"
	SnapshotPinsNothing   Bug = "a snapshot pins no placeholders"
	RestartUnpins         Bug = "a restart frees the placeholders that were pinned"
)

// Stamps and the horizon.
const (
	ShortLife         Bug = "a stamp ends 25 s early"
	EntryOnly         Bug = "only the first round of an update is checked against the end of its stamp"
	ClockFence        Bug = "the end of a stamp is compared with the clock, and not with the ballot"
	TrustsFound       Bug = "a round after the end of its stamp goes on if it finds a record"
	ChecksProposal    Bug = "the end of a stamp stops only the rounds that propose"
	ReserveReads      Bug = "a stamped request looks for its record by a read, which has no ballot"
	NoPromise         Bug = "a node accepts late writes of stamped keys below its horizon"
	HorizonInMemory   Bug = "a node forgets its horizon when it restarts"
	HorizonStays      Bug = "a migration leaves the horizon behind"
	DropsAtOnce       Bug = "stamped keys are dropped before a majority has raised its horizon"
	AnyEpoch          Bug = "a node raises its horizon for a coordinator with an outdated ring"
	OldRingOnly       Bug = "during a migration, the horizon needs only the old replicas"
	DropsAboveHorizon Bug = "a node drops stamped keys that its horizon does not cover"
	KeepsLocks        Bug = "a stamped key that is locked is never dropped"
	AgeEnds           Bug = "a stamped record ends by its age"
	SkipsLateUnlock   Bug = "a receipt stays locked if its stamp has ended"
	FencesUnlock      Bug = "the unlock of a receipt is refused after the end of its stamp"
	LateNotApplied    Bug = "a request whose stamp has ended says that it is not applied"
)

// ResumesAnew is a bug of gathered writes.
const ResumesAnew Bug = "a write whose gathering has sent its version goes on with a new one"

// Named versions.
const (
	NoFirstPhase       Bug = "a named version is sent whatever the replicas hold"
	OwnPaxos           Bug = "a named version that a promise has rejected is proposed under a higher ballot"
	LowBallot          Bug = "the transaction of a stamped put may have a ballot below the named version"
	LaterIsDone        Bug = "a stamped put counts as done if the key has a higher plain write"
	LaterIsLost        Bug = "a stamped put counts as lost if the key has a higher plain write"
	QuestionNoPromise  Bug = "a node answers the question about a named version without a promise"
	OnlyStored         Bug = "a node does not remember a named version that it has admitted below its own"
	NotInherited       Bug = "a node does not remember a named version of which it has admitted a descendant"
	RoundsUnnoted      Bug = "a node does not remember the named versions of multi-key rounds"
	RestartForgets     Bug = "a restarted node denies the named versions from before its start"
	NoCover            Bug = "the stored bound of a node's promises does not cover its named versions"
	EvictionForgets    Bug = "a node denies a named version that it has evicted"
	MigrationForgets   Bug = "a new replica denies the named versions of the former replicas"
	DoneWithoutReceipt Bug = "a stamped put that finds its version stores no receipt"
	MixedPaths         Bug = "a call that has begun with a record names its version after the upgrade"
	DropLeavesReceipts Bug = "a node that collects a tombstone still accepts the receipts of older stamps"
)

// The encoding of calls to storage nodes.
const (
	EpochNotSent        Bug = "the message of a call on keys lacks the epoch"
	HeaderNotRead       Bug = "a node does not read the epoch from the message of a request"
	StaleRingUntyped    Bug = "the error for an outdated ring arrives without its type"
	LostSnapshotUntyped Bug = "the error for a lost snapshot arrives without its kind"
)

// Gaps of dead names.
const (
	SkipsTombstones     Bug = "a node's listings skip its tombstones unasked"
	SkipsIfAllRespond   Bug = "a listing ignores tombstones if all nodes have responded"
	HidesUnsettled      Bug = "a listing reports dead names before it has read them"
	HidesOnOldReplicas  Bug = "a listing reports a dead name that only the old replicas have"
	HidesUndecided      Bug = "a listing reports an expired value whose renewal is undecided"
	TrustsStripped      Bug = "a listing takes a stripped value for settled"
	HidesByOneClock     Bug = "a node hides a value that is live by its own clock"
	HidesAnyTombstone   Bug = "a node hides another tombstone than the reported one"
	InsertKeepsGap      Bug = "a new name does not split its gap"
	DeleteKeepsGap      Bug = "a new tombstone does not split its gap"
	SplitsInMemory      Bug = "a restart brings back gaps without their splits"
	GapIsAVote          Bug = "a node that has skipped a name counts as a holder of its tombstone"
	CheckTrustsNewGap   Bug = "the check of a range passes although a gap has grown"
	CheckIgnoresRestart Bug = "the check of a range compares the gaps of two incarnations"
	GapIgnoresClaim     Bug = "a gap keeps growing in a range that a transaction has claimed"
)

// Secondary indexes on a node.
const (
	KeepsOldTerm        Bug = "a write leaves the index entry of the previous term"
	KeepsOldHead        Bug = "an index entry keeps its head if its term stays"
	KeepsOldExpiry      Bug = "an index entry keeps the expiry of the previous version"
	RoundSkipsIndex     Bug = "a multi-key round changes no index entry"
	LockIsNotOpaque     Bug = "a secondary index does not call a locked key opaque"
	AbsentIsNotOpaque   Bug = "a secondary index does not call a locked key opaque if it is absent"
	SkipsCrowded        Bug = "a secondary index does not call a crowded key opaque"
	IdleWhileBuilding   Bug = "a secondary index ignores writes until it is complete"
	BuildsFromOldRead   Bug = "a secondary index is built from records that have changed since they were read"
	ServesWhileBuilding Bug = "a secondary index serves pages before it is built"
	UnknownIndexIsEmpty Bug = "a secondary index that a node does not know reads as empty"
	OpaqueEarlier       Bug = "a secondary index sends opaque keys that are older than the page's entries"
	OpaqueLater         Bug = "a secondary index sends opaque keys that are newer than the page's entries"
	DigestLacksOpaque   Bug = "a secondary index sends no opaque keys with a digest"
)

// Queries.
const (
	ContinuationLosesOpaque  Bug = "a query drops the opaque keys of a continued page"
	StretchOfLongestPage     Bug = "a query continues after the end of the longest page"
	SkipsMinority            Bug = "a query skips an entry that only a minority shows"
	SkipsOpaque              Bug = "a query counts a node on which a key is opaque as one that lacks the entry"
	SkipsByNewRing           Bug = "a query skips an entry that the future replicas lack"
	SkipsByLostDisk          Bug = "a query counts a lost disk as one that lacks the entry"
	TrustsLoneEntry          Bug = "a query trusts an entry that only a minority shows"
	TrustsEntryOfRound       Bug = "a query trusts the entry of an undecided round"
	TrustsEntryOfOldReplicas Bug = "a query trusts an entry that only the old replicas show"
	KeepsPlace               Bug = "a query returns a key that it has read in the place of an outdated entry"
	OnlyFilters              Bug = "a query removes the entries of an opaque key, and does not insert it"
	PlacesBeforePage         Bug = "a query inserts an opaque key that lies before the cursor"
	PlacesBeyondPage         Bug = "a query inserts an opaque key that lies beyond the stretch"
	LaterValue               Bug = "a query pairs an entry with the value of a later version"
	ListsExpiredEntry        Bug = "a query returns an entry that has expired"
	CursorPastCut            Bug = "a query continues after its stretch, although the limit has cut that"
	ShortPageEnds            Bug = "a query ends at a short page"
)

// These bugs keep a page from showing one moment.
const (
	LogsNoRemoval     Bug = "a node does not log that an entry leaves a range"
	QuietAtStart      Bug = "a node calls a range quiet since before its start"
	CheckSpansRestart Bug = "a node answers a check that refers to its previous run"
	IdenticalIsEnough Bug = "a page is final after its first round, however recent the last change is"
	KeepsSparing      Bug = "a page of a busy range leaves out the third replica"
	ChecksOneNode     Bug = "a round checks only one node"
	CameAndWent       Bug = "a round is clean although a key may have come and gone"
	ReadsOnce         Bug = "a page does not read a key again for which no majority vouches"
	PageIgnoresLocks  Bug = "a page is final although its round has shown locks"
	AwaitsOnlyAtFirst Bug = "a page waits only for the locks of its first round"
	PutEndsLock       Bug = "a page takes a put that replaces a lock for the end of its transaction"
)

// Unique indexes.
const (
	PlainPut           Bug = "a put of a key under a unique index is no transaction"
	PlainAdmitted      Bug = "a plain write that has missed a unique index is not refused"
	QueriesFirst       Bug = "a search for a unique value queries before it reads the guard"
	TrustsOwnKeys      Bug = "the keys that a transaction changes may share a unique value"
	RefusesEarly       Bug = "a search refuses a unique value without looking for the receipt"
	IgnoresGuard       Bug = "a transaction does not compare the guard of a unique value"
	OnlyReadsGuard     Bug = "a transaction does not change the guard of a unique value"
	BatchSeesOldGuard  Bug = "a batch hides its earlier changes of a unique value's guard"
	FreesInOneRound    Bug = "a change frees a unique value without locks"
	DeletesAtOnce      Bug = "a delete frees a unique value without locks"
	BatchIgnoresLocks  Bug = "a round claims to have the locks that a unique value needs"
	ExtendsFreely      Bug = "a longer life of a unique value needs no search"
	ShortensAtOnce     Bug = "a shorter life of a unique value needs no locks"
	NoWait             Bug = "a unique index is checked without a wait for earlier writes"
	WaitsOnce          Bug = "a unique index is checked without a wait for earlier searches"
	NoCheck            Bug = "a unique index is not checked for older duplicates"
	UnlocksGuardFirst  Bug = "a transaction unlocks a guard beside its other keys"
	RecoversGuardAlone Bug = "a waiting request unlocks a guard without the other keys of its commit"
	TrustsLockedHolder Bug = "a search for a unique value trusts the entry of a locked key"
	SkipsLocksAtOnce   Bug = "the first search for a unique value skips locked keys"
	SweepsEarly        Bug = "a search skips locked keys while commits can still miss the guards' rules"
	CommitsRehearsal   Bug = "a run counts although it has seen changes that were only expected"
	TrustsReadHolder   Bug = "a holder that a transaction only reads may keep the unique value"
	RepeatsTime        Bug = "a run gets an earlier run's time although its keys have changed"
	LoadVouchesForAll  Bug = "the load of a tenant permits writes without a look for unique indexes"
)

// Readings.
const (
	PassedWriteUnlogged  Bug = "a node does not log a write that it acknowledges without storing it"
	DoubtsNothing        Bug = "a node vouches for an expiry while an update may extend the value"
	OneVoucher           Bug = "a reading asks two of five replicas"
	NoDigest             Bug = "a reading ignores digests that differ"
	NoDifference         Bug = "a fringe lacks the changes that only some replicas had before the moment"
	NoWindow             Bug = "a fringe lacks the changes since the moment"
	ReadingIgnoresLocks  Bug = "a reading ignores the locks in its snapshots"
	FringeHasNoLocks     Bug = "a reading ignores the locks and the stored expiries in its fringe"
	TrustsShortTail      Bug = "a reading trusts a tail that does not reach back to its moment"
	ExpiryUnchecked      Bug = "a reading makes no check after it has stored a recent expiry"
	IncludedUnchecked    Bug = "a reading ignores the changes of included keys"
	LiveBesideEnded      Bug = "a reading shows a value as live beside a later one that is stored as expired"
	RangeLacksLastRow    Bug = "the range of a page ends before its last row"
	AnyUnlockIsHarmless  Bug = "a reading overlooks what the transaction of an awaited lock has changed"
	CopiesOnce           Bug = "a migration ends without copying what readings have shown since"
	ReadsOldRingToTheEnd Bug = "a reading does without the future replicas in the last joint epoch"
	StripsUnsettled      Bug = "a node strips an indexed value whose extension may be in doubt"
	ExpiriesIgnoreClaims Bug = "a read stores an expiry under the claim of an older request"
	RangeUnchecked       Bug = "a transaction trusts the snapshot of a range without a check"
	CheckMeetsNoLocks    Bug = "the check of a range ignores the locks that have come since its snapshot"
	RangeKeepsEarlyTime  Bug = "a transaction judges the expiries in a range at the time of its snapshot"
)
