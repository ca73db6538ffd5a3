package main

import (
	"context"
	"fmt"
	"net"
	"strconv"

	"google.golang.org/grpc"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// echoCommand runs this program as the echo server.
const echoCommand = "serve-echo"

// echo answers reads and writes without doing anything. It shows what gRPC alone
// costs a server.
type echo struct {
	pb.UnimplementedCoordinatorServiceServer
	value []byte
}

var echoClock = &pb.VectorClock{
	Entries: []*pb.VectorClockEntry{{CoordinatorNodeId: "echo", LogicalTimestamp: 1_000_000}},
}

func (e *echo) WriteKeyValue(_ context.Context, req *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
	return &pb.WriteKeyValueResponse{
		Success: true, Key: req.Key, VectorClock: echoClock, ReplicaCount: 2, Consistency: "quorum",
	}, nil
}

func (e *echo) ReadKeyValue(_ context.Context, req *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error) {
	return &pb.ReadKeyValueResponse{Success: true, Key: req.Key, Value: e.value, VectorClock: echoClock}, nil
}

// runEcho prints its address and serves until it is killed.
func runEcho(valueSize string) error {
	size, err := strconv.Atoi(valueSize)
	if err != nil {
		return fmt.Errorf("value size: %w", err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Printf("grpc %s\n", listener.Addr())
	server := grpc.NewServer()
	pb.RegisterCoordinatorServiceServer(server, &echo{value: make([]byte, size)})
	return server.Serve(listener)
}
