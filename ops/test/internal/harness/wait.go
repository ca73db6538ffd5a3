package harness

import (
	"context"
	"fmt"
	"testing"
	"time"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Eventually calls check until it returns nil. On timeout the test fails with the last error.
func Eventually(t *testing.T, within time.Duration, check func() error) {
	t.Helper()
	var err error
	for deadline := time.Now().Add(within); time.Now().Before(deadline); {
		began := time.Now()
		if err = check(); err == nil {
			return
		}
		// A costly check, such as a command, would otherwise take a processor from the servers that it waits for.
		time.Sleep(min(20*time.Millisecond+2*time.Since(began), 200*time.Millisecond))
	}
	t.Fatalf("not within %v: %v", within, err)
}

// Pause waits for d, or until ctx ends.
func Pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// AwaitMigration waits until a migration has a status.
func AwaitMigration(t *testing.T, client pb.CoordinatorServiceClient, id, want string) *pb.GetMigrationStatusResponse {
	t.Helper()
	var last *pb.GetMigrationStatusResponse
	Eventually(t, 90*time.Second, func() error {
		m, err := client.GetMigrationStatus(t.Context(), &pb.GetMigrationStatusRequest{MigrationId: id})
		if err != nil {
			return err
		}
		last = m
		if m.GetStatus() != want {
			return fmt.Errorf("migration %s is %s (%v, %s), want %s",
				id, m.GetStatus(), m.GetProgress(), m.GetErrorMessage(), want)
		}
		return nil
	})
	return last
}
