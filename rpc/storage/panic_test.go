package storage

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// buggyReplica panics for the key "bug", and in every query of sizes.
type buggyReplica struct{ *memoryReplica }

func (r buggyReplica) Do(c *coord.Call) {
	if c.Key == "bug" {
		panic("a bug")
	}
	r.memoryReplica.Do(c)
}

func (r buggyReplica) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.SizesRequest); ok {
		panic("a bug")
	}
	return r.memoryReplica.Ask(ctx, h, req)
}

func TestNodeSurvivesAPanicOfItsReplica(t *testing.T) {
	client := startNode(t, buggyReplica{newMemoryReplica()}).connect(Options{})
	measure := coord.SizesRequest{Keyspaces: []string{"shop"}}
	if _, err := coord.Ask(testContext(t), client, coord.Header{}, measure); err == nil {
		t.Error("the query that panics has succeeded")
	}

	done := make(ended, 1)
	client.Do(applyCall("bug", version(1, nil), done))
	err := done.wait(t).Err
	if !errors.Is(err, coord.ErrReplicaUnavailable) || errors.Is(err, coord.ErrReplicaRejected) {
		t.Errorf("the write that panics got %v, want an error that leaves it in doubt", err)
	}
	must.Eventually(t, "the node serves again", func() bool {
		client.Do(readCall("k", time.Minute, done))
		return done.wait(t).Err == nil
	})
}
