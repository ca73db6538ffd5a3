package pebble

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Environment variables that make the test binary a child process with a node.
const (
	childRole = "PAIRDB_TEST_CHILD"
	childDir  = "PAIRDB_TEST_DIR"
	childSync = "PAIRDB_TEST_SYNC"
)

// runChild uses a node until the process is killed. It prints a line for each step that was
// acknowledged.
func runChild(role string) error {
	n, err := OpenNode(NodeOptions{
		ID: "storage-1", Dir: os.Getenv(childDir), Sync: os.Getenv(childSync) != "", MinFreeBytes: 1,
	})
	if err != nil {
		return err
	}
	step := writeStep
	if role == "reaper" {
		step = reapStep
	}
	for i := int64(1); ; i++ {
		for _, call := range step(i) {
			do(n, call)
			if call.Err != nil {
				return call.Err
			}
		}
		fmt.Println("acknowledged", i)
	}
}

func childValue(i int64) []byte {
	size := 100
	switch {
	case i%50 == 3:
		size = 100 << 10
	case i%10 == 7:
		size = inlineBytes + 1000
	}
	return bytes.Repeat([]byte{byte(i), byte(i >> 8)}, size/2)
}

// writeStep writes a new key, and one that changes in each step.
func writeStep(i int64) []*coord.Call {
	return []*coord.Call{
		{
			Kind:     coord.CallApply,
			Intent:   coord.IntentWrite,
			Keyspace: "t",
			Key:      fmt.Sprint("k", i),
			Version:  testVersion(i, childValue(i)),
		},
		{Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "hot", Version: testVersion(i, nil)},
	}
}

// reapStep deletes and drops a key at a new epoch.
func reapStep(i int64) []*coord.Call {
	key := fmt.Sprint("k", i)
	return []*coord.Call{
		{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Epoch: childEpoch(i), Keyspace: "t", Key: key,
			Version: deletion(i),
		},
		{Kind: coord.CallDrop, Epoch: childEpoch(i), Keyspace: "t", Key: key, Version: deletion(i)},
	}
}

// killChild runs a child process, kills it after some steps, and returns how many it has
// acknowledged.
func killChild(t *testing.T, role, dir string, sync bool, after int64) (acknowledged int64) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childRole+"="+role, childDir+"="+dir)
	if sync {
		cmd.Env = append(cmd.Env, childSync+"=1")
	}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		acknowledged++
		if acknowledged == after {
			if err := cmd.Process.Kill(); err != nil {
				t.Fatal(err)
			}
		}
	}
	_ = cmd.Wait() // killed
	if acknowledged < after {
		t.Fatalf("the process ended after %d steps: %s", acknowledged, stderr.String())
	}
	return acknowledged
}

func TestKillKeepsAcknowledgedWrites(t *testing.T) {
	for _, sync := range []bool{false, true} {
		t.Run(fmt.Sprintf("sync %t", sync), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			steps := int64(1500)
			if sync {
				steps = 200 // each waits for the disk
			}
			acknowledged := killChild(t, "writer", dir, sync, steps)
			n := openTestNode(t, NodeOptions{Dir: dir})
			for i := int64(1); i <= acknowledged; i++ {
				got := read(n, fmt.Sprint("k", i))
				if got.Err != nil || got.Held.Timestamp != i || !bytes.Equal(got.Held.Value, childValue(i)) {
					t.Fatalf("key %d of %d: got %s with %d bytes, error %v",
						i, acknowledged, &got.Held.Head, len(got.Held.Value), got.Err)
				}
			}
			if got := read(n, "hot"); got.Err != nil || got.Held.Timestamp < acknowledged {
				t.Errorf("after %d writes of a key it is %s, error %v", acknowledged, &got.Held.Head, got.Err)
			}
			if keys := n.records.count.Load() - 1; keys < acknowledged || keys > acknowledged+1 {
				t.Errorf("%d keys are counted, %d were acknowledged", keys, acknowledged)
			}
		})
	}
}

// childEpoch returns the epoch of a step of the child process.
func childEpoch(step int64) uint64 { return coord.NewestClusterVersion.FirstEpoch() + uint64(step) }

func TestKillKeepsEpochsAndLowWaterMarks(t *testing.T) {
	dir := t.TempDir()
	began := uint64(time.Now().UnixMilli())
	acknowledged := killChild(t, "reaper", dir, false, 500)
	n := openTestNode(t, NodeOptions{Dir: dir, Wall: func() time.Time { return time.Unix(0, 0) }})
	d, err := n.Describe(t.Context())
	if err != nil || d.Epoch < childEpoch(acknowledged) || d.Epoch > childEpoch(acknowledged+1) {
		t.Errorf("the node knows epoch %d, %d steps were acknowledged, error %v", d.Epoch, acknowledged, err)
	}
	if incarnation := n.Heartbeat().Incarnation; incarnation <= began {
		t.Errorf("the node is in incarnation %d, the one before was at least %d", incarnation, began)
	}
	for i := int64(1); i <= acknowledged; i++ {
		got := do(n, &coord.Call{Kind: coord.CallHead, Keyspace: "t", Key: fmt.Sprint("k", i)})
		if got.Err != nil || got.Held.Exists() || got.LowWaterMark < i {
			t.Fatalf("key %d of %d: got %s and low-water mark %d, error %v",
				i, acknowledged, &got.Held.Head, got.LowWaterMark, got.Err)
		}
	}
	if keys := n.records.count.Load(); keys > 1 {
		t.Errorf("%d keys are counted, all were dropped", keys)
	}
}
