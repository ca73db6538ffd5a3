package storage

import (
	"reflect"
	"testing"

	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// A name in a trace or a log of gRPC must lead a reader to the code on both sides.
func TestEachUnaryRPCHasAMethodOfItsName(t *testing.T) {
	client := reflect.TypeFor[*Client]()
	for _, rpc := range storagepb.StorageService_ServiceDesc.Methods {
		if _, found := client.MethodByName(rpc.MethodName); !found {
			t.Errorf("Client has no method %s", rpc.MethodName)
		}
	}
}
