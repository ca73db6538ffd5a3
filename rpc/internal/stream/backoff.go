package stream

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

// EndBackoff makes a connection that has failed dial again at once. It leaves others
// alone: ResetConnectBackoff has a data race with the start of a connection.
func EndBackoff(conn *grpc.ClientConn) {
	if conn.GetState() == connectivity.TransientFailure {
		conn.ResetConnectBackoff()
	}
}
