// Package mutant names the bugs that testdata/planted.patch plants in the product, to show that
// the tests find each bug. The product itself never imports this package.
//
// The script go.sh runs the go command on the patched product, and "make planted" runs the tests.
package mutant

// Planted is the bug that is active in a patched product. Tests set Planted while nothing else runs.
var Planted Bug

// Bug is one bug that can be planted.
type Bug uint8

// The bugs. None stands for an engine without any.
const (
	None Bug = iota
	WallClock
	ProcessClock
	SharedTimestamp
	SameIncarnation
	CounterIdentity
	TombstoneAbsent
	BlindApply
	EarlyAck
	DroppedTombstone
	ClocksAtOne
	LiveMajority
	HintAcks
	RejectedHinted
	NewIdentity
	FailedNotApplied
	GoneNotApplied
	FirstResponse
	ReadAtOne
	RespondBeforeWriteBack
	NoWriteBack
	RepairRestamped
	RepairAsWrite
	AssignAfterSend
	NoAssignment
	RetryAssignsAgain
	UnassignedSent
	AssignByAnyone
	NewestSampleOnly
	NoFingerprint
	CurrentSetOnly
	PendingSetOnly
	ReadCurrentSet
	WriteBackCurrentSet
	MixedEpochs
	LowEpochs
	SharedCheckpoint
	SurvivorsTooFew
	ReplacementVotes
	StaleFactor
	CollectAtMajority
	NoMessageBound
	LowWaterMarkIgnored
	LowWaterMarksLeft
	JoinWithoutCleanup
	NoFence
	CopyFromOne
	SalvageFromFormerOwners
	AnyBallot
	PlainPasses
	AckBelowHeld
	BallotBelowHeld
	BallotBelowLowWaterMark
	PrepareFromDisk
	PromiseInMemory
	RepairDecides
	RejectsUncommitted
	RejectionKeepsProposal
	ForgetsAttempts
	WritesAgain
	Guesses
	LateComers
	OneName
	LeaseByWall
	ExpiryUnsettledByRead
	ExpiryUnsettledByUpdate
	ExpiryDuringRound
	LoserStays
	SameToken
	OlderDiskVotes
	OwnClock
	ProposalUnreported
	TokenAhead
	GapsIgnored
	WriteBackUnhedged
	AwaitsSilentNodes
	IsolationIgnored
	StoreTrusted
	AbsenceDeletes
	RebuildsWaitForEachOther
	AgeFromStart
	StripByFastestClock
	StrippedLooksWhole
	HeldLeaseCollected
	ShortLogVotes
	DiscardedRangeVotes
	DiscardWithoutSources
	ReadCoversLaterReports
	NewestIsCommitted
	LoadOverwrites
	EvictedIsAbsent
	MinorityIsCopied
	LockRenames
	LockTicksClock
	BatchHidesLock
	BatchIsNoAttempt
	CopyDropsLock
	KeepsLock
	CollectsLocks
	EditsThrough
	ReadsUnder
	ReadsAbsent
	ReadsWhileOpen
	ExpiryAfterWait
	LocksFirst
	TrustsLocks
	TrustsReads
	IgnoresLocks
	AbsentIsSame
	SameRecordAgain
	NowAfterCheck
	ChecksLate
	CommitsAnyway
	RetriesInDoubt
	RollsBackInDoubt
	UnlocksAny
	AppliesAlways
	NoAbort
	AbortsCommitted
	WaitsForever
	LeavesEarly
	RecordReadPerKey
	ReusesEarly
	DropsRecord
	NoSweep
	ReceiptAfter
	HoldsOn
	NoClaims
	ShortClaims
	WritesPushIn
	OneWaitsLikeQuorum
	TokenPassesLock
	RestoreOverLock
)
