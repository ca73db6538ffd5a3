package storage

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func TestTheHighestCommonVersionIsChosen(t *testing.T) {
	for _, c := range []struct {
		node, coordinator versions
		want              uint32 // 0: none
	}{
		{versions{1, 1}, versions{1, 1}, 1},
		{versions{1, 3}, versions{1, 2}, 2},
		{versions{1, 2}, versions{2, 9}, 2},
		{versions{2, 4}, versions{1, 3}, 3},
		{versions{3, 4}, versions{1, 2}, 0},
		{versions{1, 2}, versions{3, 4}, 0},
		{versions{1, 2}, versions{2, 1}, 0},
		{versions{1, 2}, versions{}, 0},
	} {
		if got, err := c.node.choose(c.coordinator); got != c.want || (err == nil) != (got != 0) {
			t.Errorf("node %v, coordinator %v: got %d, %v, want %d", c.node, c.coordinator, got, err, c.want)
		}
	}
}

func TestANodeRejectsAStreamWithoutACommonVersion(t *testing.T) {
	node := startNode(t, newMemoryReplica())
	for _, c := range []struct {
		hello *storagepb.CoordinatorHello
		code  codes.Code
		want  string
	}{
		{nil, codes.InvalidArgument, "no hello"},
		{&storagepb.CoordinatorHello{LowestVersion: 7, HighestVersion: 9}, codes.FailedPrecondition,
			"no common version of the storage protocol: the node speaks version 2, the coordinator versions 7 to 9"},
	} {
		s, err := storagepb.NewStorageServiceClient(dial(t, node.address)).Exchange(testContext(t))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Send(&storagepb.ExchangeRequest{Hello: c.hello}); err != nil {
			t.Fatal(err)
		}
		if m, err := s.Recv(); status.Code(err) != c.code || !strings.Contains(err.Error(), c.want) {
			t.Errorf("hello %v: got %v, %v, want %v %q", c.hello, m, err, c.code, c.want)
		}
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
		"the node speaks versions 3 to 4":                           {err: status.Error(codes.FailedPrecondition, "the node speaks versions 3 to 4")},
		"did not say hello":                                         {},
		"chose version 7 of the storage protocol":                   {hello: &storagepb.NodeHello{Version: 7, Id: "storage-1"}},
		`the address belongs to node "storage-2", want "storage-1"`: {hello: &storagepb.NodeHello{Version: 2, Id: "storage-2", Uuid: "uuid-1"}},
		"the data directory there is uuid-2, want uuid-1":           {hello: &storagepb.NodeHello{Version: 2, Id: "storage-1", Uuid: "uuid-2"}},
	} {
		server := grpc.NewServer()
		storagepb.RegisterStorageServiceServer(server, node)
		lis := listen(t)
		go server.Serve(lis)
		client, err := Dial(Options{Address: lis.Addr().String(), NodeID: "storage-1", UUID: "uuid-1"})
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, want, func() bool {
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
	eventually(t, "the client reports why", func() bool {
		err := client.Unavailable()
		return err != nil && strings.Contains(err.Error(), "did not respond within")
	})
}
