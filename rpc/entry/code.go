package entry

import "google.golang.org/grpc/codes"

// Code classifies the response to a request. The numbers match google.rpc.Code, which gRPC and many HTTP APIs use.
type Code = codes.Code

// The codes of google.rpc.Code.
const (
	OK Code = iota
	Canceled
	Unknown
	InvalidArgument
	DeadlineExceeded
	NotFound
	AlreadyExists
	PermissionDenied
	ResourceExhausted
	FailedPrecondition
	Aborted
	OutOfRange
	Unimplemented
	Internal
	Unavailable
	DataLoss
	Unauthenticated
)
