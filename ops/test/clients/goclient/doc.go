// Package goclient tests the Go client against real gRPC servers in one process.
//
// These tests are not in rpc/client, because "go mod tidy" downloads the dependencies of
// the tests of every imported package. Applications would download the storage engines.
package goclient
