// Package grpcapi is the coordinator's gRPC API. The package translates between messages and
// the requests of package entry, which checks, admits and reports each request.
//
// An RPC with one response goes through unary.go, and an RPC with a stream of responses
// through streaming.go. The handlers are in a file for each group of RPCs. Many
// requests for single keys share a stream (pipeline.go) or a message (batch.go).
// Package client is the client for both.
package grpcapi
