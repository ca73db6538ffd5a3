package storage

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func TestANodeRejectsAStreamWithoutAHello(t *testing.T) {
	node := startNode(t, newMemoryReplica())
	s, err := storagepb.NewStorageServiceClient(dial(t, node.address)).Exchange(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Send(new(storagepb.ExchangeRequest)); err != nil {
		t.Fatal(err)
	}
	if m, err := s.Recv(); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "no hello") {
		t.Errorf("got %v, %v", m, err)
	}
}

// otherNode answers each stream with a hello of the test.
type otherNode struct {
	storagepb.StorageServiceServer
	hello *storagepb.NodeHello
	err   error
}

func (n *otherNode) Exchange(s grpc.BidiStreamingServer[storagepb.ExchangeRequest, storagepb.ExchangeResponse]) error {
	if _, err := s.Recv(); err != nil {
		return err
	}
	if n.err != nil {
		return n.err
	}
	if err := s.Send(&storagepb.ExchangeResponse{Hello: n.hello}); err != nil {
		return err
	}
	<-s.Context().Done()
	return nil
}

func TestAClientReportsWhyItDoesNotUseANode(t *testing.T) {
	for want, node := range map[string]*otherNode{
		"the node is not ready": {err: status.Error(codes.FailedPrecondition, "the node is not ready")},
		"did not say hello":     {},
		`the address belongs to node "storage-2", want "storage-1"`: {
			hello: &storagepb.NodeHello{Id: "storage-2", Uuid: "uuid-1"},
		},
		"the data directory there is uuid-2, want uuid-1": {
			hello: &storagepb.NodeHello{Id: "storage-1", Uuid: "uuid-2"},
		},
	} {
		server := grpc.NewServer()
		storagepb.RegisterStorageServiceServer(server, node)
		lis := listen(t)
		go server.Serve(lis)
		client, err := Dial(Options{Address: lis.Addr().String(), NodeID: "storage-1", UUID: "uuid-1"})
		if err != nil {
			t.Fatal(err)
		}
		must.Eventually(t, want, func() bool {
			err := client.Unavailable()
			return err != nil && strings.Contains(err.Error(), want)
		})
		if err := client.Close(); err != nil {
			t.Error(err)
		}
		server.Stop()
	}
}

func TestANodeThatNeverSaysHelloIsNotUsed(t *testing.T) {
	t.Parallel()
	lis := listen(t)
	defer lis.Close()
	client, err := Dial(Options{Address: lis.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	must.Eventually(t, "the client reports why", func() bool {
		err := client.Unavailable()
		return err != nil && strings.Contains(err.Error(), "did not respond within")
	})
}
