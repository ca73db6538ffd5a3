// Package mutant names bugs that can be planted in the engine, to show that the
// tests find them.
//
// The shipped engine has none of them: without the build tag mutant, Planted is
// a constant, and the compiler removes every comparison with it.
package mutant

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
)
