package verdict

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/rpc/auth"
)

func TestNodesAreProbedInRotation(t *testing.T) {
	for nodes, notice := range map[int]time.Duration{3: 11 * time.Second, 12: 41 * time.Second, 100: 6 * time.Minute} {
		var connections atomic.Int64
		expires := time.Now()
		errs := make([]error, nodes)
		var peers []Peer
		for i := range nodes {
			peers = append(peers, Peer{Node: strconv.Itoa(i), Connect: func(context.Context) (auth.Term, error) {
				connections.Add(1)
				return auth.Term{Expires: expires}, errs[i]
			}})
		}

		var p Prober
		var pause time.Duration
		for _, want := range []int{nodes, 3, 3} {
			pause = p.Round(t.Context(), peers)
			if got := int(connections.Swap(0)); got != want {
				t.Errorf("%d nodes: a round has made %d connections, want %d", nodes, got, want)
			}
		}
		for _, probe := range *p.last.Load() {
			if !probe.Certificate.Expires.Equal(expires) {
				t.Errorf("%d nodes: the certificate of node %s is forgotten", nodes, probe.Node)
			}
		}

		for i := range nodes {
			errs[i] = errors.New("bad certificate")
			for waited := pause; (*p.last.Load())[i].Err == nil; waited += pause {
				if waited > notice {
					t.Fatalf("%d nodes: node %d is not reported within %v", nodes, i, notice)
				}
				pause = p.Round(t.Context(), peers)
			}
			errs[i] = nil
			pause = p.Round(t.Context(), peers)
		}
	}
}
