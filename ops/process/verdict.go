package process

import (
	"strings"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// judge gives the verdict on the coordinator's current engine, and is safe for concurrent use.
type judge struct {
	verdict.Observer
	engine atomic.Pointer[engine.Coordinator] // engine is nil until an engine has started.
}

// verdict returns the verdict from the last known states of the storage nodes.
func (j *judge) verdict() verdict.Verdict {
	if e := j.engine.Load(); e != nil {
		return verdict.Judge(j.Facts(e, nil))
	}
	return verdict.Judge(j.Facts(nil, nil))
}

// status returns the verdict and the state of the stores for clients. The engine must have started.
func (j *judge) status(nodes []coord.NodeState) (_ *coordinatorpb.Verdict, stores []*coordinatorpb.StoreStatus) {
	f := j.Facts(j.engine.Load(), nodes)
	for _, d := range f.Dependencies {
		stores = append(stores, &coordinatorpb.StoreStatus{Name: d.Name, Product: f.Products[d.Name], Reachable: d.State == "up", UnavailableReason: strings.ToValidUTF8(d.Error, "\uFFFD")})
	}
	return verdict.Judge(f).Message(), stores
}
