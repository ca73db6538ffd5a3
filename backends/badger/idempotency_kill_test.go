package badger

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// idempotencyVictim is the environment variable with the directory of the process that
// TestIdempotencyRecordsSurviveKill kills.
const idempotencyVictim = "PAIRDB_TEST_IDEMPOTENCY_VICTIM"

func numberedKey(i int) coord.IdempotentRequest {
	return coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: strconv.Itoa(i)}
}

// TestIdempotencyVictim assigns records and prints a line for each until it is killed.
func TestIdempotencyVictim(t *testing.T) {
	dir := os.Getenv(idempotencyVictim)
	if dir == "" {
		t.Skip("TestIdempotencyRecordsSurviveKill runs this test in a process of its own")
	}
	c := openTestIdempotency(t, IdempotencyOptions{Dir: dir})
	for i := 0; ; i++ {
		_, err := c.Reserve(t.Context(), numberedKey(i), coord.Fingerprint{2}, coord.AttemptID{1}, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		version := coord.Head{Timestamp: int64(i + 1), Writer: coord.Writer{ID: "c1", Incarnation: 1}}
		_, err = c.AssignVersion(t.Context(), numberedKey(i), coord.Fingerprint{}, coord.AttemptID{1}, version, nil)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Println("minted", i)
	}
}

// A process that writes without sync is killed. Its successor finds all records that
// were assigned.
func TestIdempotencyRecordsSurviveKill(t *testing.T) {
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0], "-test.run=^TestIdempotencyVictim$")
	cmd.Env = append(os.Environ(), idempotencyVictim+"="+dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	assigned := 0
	for lines := bufio.NewScanner(out); lines.Scan(); {
		assigned++
		if assigned == 1000 {
			if err := cmd.Process.Kill(); err != nil {
				t.Fatal(err)
			}
		}
	}
	_ = cmd.Wait() // it fails because the process was killed
	if assigned < 1000 {
		t.Fatalf("the process ended after %d records", assigned)
	}
	c := openTestIdempotency(t, IdempotencyOptions{Dir: dir})
	for i := range assigned {
		record, err := c.Reserve(t.Context(), numberedKey(i), coord.Fingerprint{9}, coord.AttemptID{9}, time.Minute)
		if err != nil || record.State != coord.RecordAssigned || record.Version.Timestamp != int64(i+1) {
			t.Fatalf("record %d of %d: got %+v, error %v", i, assigned, record, err)
		}
	}
}
