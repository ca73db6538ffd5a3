package grpcapi

import (
	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// PairDB's API gateway calls the service under an older name, with the same RPCs and messages.
const (
	legacyPackage = "proto"
	// legacyFile declares the older name. The file exists only for server reflection.
	legacyFile = "coordinatorpb/legacypb/legacy.proto"
)

// legacyService returns the service under its older name.
func legacyService() grpc.ServiceDesc {
	desc := coordinatorpb.CoordinatorService_ServiceDesc
	desc.ServiceName = legacyPackage + ".CoordinatorService"
	desc.Metadata = legacyFile
	return desc
}

// init registers legacyFile, as generated code would. Otherwise reflection would list a service that it cannot
// describe.
func init() {
	current := coordinatorpb.File_coordinatorpb_coordinator_proto
	service := protodesc.ToServiceDescriptorProto(current.Services().ByName("CoordinatorService"))
	options := &descriptorpb.FileOptions{GoPackage: new("github.com/pairdb/coordinator/rpc/coordinatorpb/legacypb")}
	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{
		Name:       new(legacyFile),
		Package:    new(legacyPackage),
		Syntax:     new("proto3"),
		Options:    options,
		Dependency: []string{current.Path()},
		Service:    []*descriptorpb.ServiceDescriptorProto{service},
	}, protoregistry.GlobalFiles)
	if err != nil {
		panic(err)
	}
	if err := protoregistry.GlobalFiles.RegisterFile(file); err != nil {
		panic(err)
	}
}
