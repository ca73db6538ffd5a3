package storage

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

type starter func(testing.TB, coord.Replica) *storageNode

func startOwnNode(t testing.TB, replica coord.Replica) *storageNode {
	n := startNode(t, replica)
	n.local = true
	return n
}

func onBothStreams(t *testing.T, test func(*testing.T, starter)) {
	t.Run("socket", func(t *testing.T) { test(t, startNode) })
	t.Run("pipe", func(t *testing.T) { test(t, startOwnNode) })
}

// onBothStreamsInVirtualTime is onBothStreams for a test whose calls have short deadlines.
func onBothStreamsInVirtualTime(t *testing.T, test func(*testing.T, starter)) {
	for name, local := range map[string]bool{"connection": false, "pipe": true} {
		start := func(t testing.TB, replica coord.Replica) *storageNode {
			n := &storageNode{t: t, replica: replica, address: "127.0.0.1:1", local: local}
			n.memory = bufconn.Listen(1 << 20)
			n.start()
			t.Cleanup(n.kill)
			return n
		}
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) { test(t, start) })
		})
	}
}

func TestOwnNodeNeedsNoSocket(t *testing.T) {
	node := startOwnNode(t, newMemoryReplica())
	client := node.connect(Options{})
	done := make(ended, 1)
	must.Eventually(t, "the connections are closed", func() bool { return node.server.Connections() == 0 })
	for _, size := range []int{1, 10_000, 2 << 20} {
		value := bytes.Repeat([]byte{'v'}, size)
		client.Do(applyCall("k", version(int64(size), value), done))
		done.wait(t)
		client.Do(readCall("k", time.Minute, done))
		if c := done.wait(t); c.Err != nil || !bytes.Equal(c.Held.Value, value) {
			t.Errorf("read %d of %d bytes, error %v", len(c.Held.Value), size, c.Err)
		}
	}
	_, sent := client.opts.Messages.Count()
	_, received := node.server.Messages().Count()
	if !client.InProcess() || min(sent, received) < 6 {
		t.Errorf("in process: %t; %d operations were sent and %d received", client.InProcess(), sent, received)
	}
}

func TestOwnNodeIsUsedOnlyAtItsAddressAndWithItsDisk(t *testing.T) {
	own := startNode(t, newMemoryReplica())
	clone := newMemoryReplica()
	stranger := newMemoryReplica()
	clone.incarnation++
	stranger.uuid = "another-disk"
	for _, other := range []*memoryReplica{clone, stranger} {
		if startNode(t, other).connect(Options{Local: own.server}).InProcess() {
			t.Errorf("the own node stands in for another process with the disk %s", other.uuid)
		}
	}
	client, err := Dial(Options{Address: own.address, Local: own.server, UUID: "lost-disk"})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	must.Eventually(t, "a replaced disk is refused", func() bool {
		return strings.Contains(fmt.Sprint(client.Unavailable()), "want lost-disk")
	})
}

func TestStopWithoutTimeLeavesWritesInDoubt(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		replica := newMemoryReplica()
		node := start(t, replica)
		client := node.connect(Options{})
		done := make(ended, 1)
		replica.hold()
		defer replica.release()
		client.Do(applyCall("k", version(1, nil), done))
		must.Eventually(t, "the call has arrived", func() bool { return replica.waits() == 1 })
		node.kill()
		wantKind(t, done.wait(t).Err, false, true)
	})
}
