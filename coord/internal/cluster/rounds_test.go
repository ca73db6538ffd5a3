package cluster

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Such a promise could not be recovered after the loss of one of two replicas, and would block their rebuild.
func TestNoRoundMakesAPromiseWithAnEvenFactorOrDuringAMigration(t *testing.T) {
	members, err := ring.New([]ring.Node{
		{ID: "a", VirtualNodes: 8}, {ID: "b", VirtualNodes: 8}, {ID: "c", VirtualNodes: 8},
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name      string
		factor    int
		migration *coord.Migration
		want      bool
	}{
		{name: "three replicas", factor: 3, want: true},
		{name: "two replicas", factor: 2},
		{name: "a migration", factor: 3, migration: &coord.Migration{}},
	} {
		p := RoundPlacer{View: &View{Ring: members, Migration: c.migration}, Token: 7, ReplicationFactor: c.factor}
		if got := p.SharesReplicas(7); got != c.want {
			t.Errorf("with %s, a key may be part of a round: got %t, want %t", c.name, got, c.want)
		}
	}
}
