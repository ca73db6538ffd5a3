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
	RefusedHinted
	NewIdentity
	FailedNotApplied
	GoneNotApplied
	FirstAnswer
	ReadAtOne
	AnswerBeforeWriteBack
	NoWriteBack
	RepairRestamped
	RepairAsWrite
	MintAfterSend
	NoMint
	RetryMintsAgain
	LostMintSent
	MintByAnyone
	NoFingerprint
	OldSideOnly
	NewSideOnly
	ReadOldSide
	WriteBackOldSide
	MixedEpochs
	LowEpochs
	SharedCheckpoint
	SurvivorsTooFew
	ReplacementVotes
	StaleFactor
	CollectAtMajority
	NoMessageBound
	FloorIgnored
	FloorsLeft
	JoinUnswept
	NoFence
	CopyFromOne
	AnyBallot
	PlainPasses
	AckGreater
	BallotBelowHeld
	BallotBelowFloor
	PrepareFromDisk
	PromiseInMemory
	RepairDecides
	RefusesUnsettled
	RefusesBare
	ForgetsAttempts
	WritesAgain
	Guesses
	LateComers
	OneName
	LeaseByWall
	LoserStays
	SameToken
	OlderDiskVotes
	OwnClock
	ProposalUnreported
	TokenAhead
	GapsIgnored
)
