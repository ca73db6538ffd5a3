package process

import (
	"strings"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// judge diagnoses the cluster's health as this coordinator sees it, and is safe for concurrent use.
type judge struct {
	verdict.Observer
	engine atomic.Pointer[engine.Coordinator] // engine is nil until an engine has started.
}

// verdict diagnoses the cluster's health from the last known states of the storage nodes.
func (j *judge) verdict() verdict.Verdict {
	if e := j.engine.Load(); e != nil {
		return verdict.Judge(j.Facts(e, nil))
	}
	return verdict.Judge(j.Facts(nil, nil))
}

// status returns a diagnosis of the cluster's health and the stores' state, for clients. The engine must have started.
func (j *judge) status(nodes []coord.NodeState) (_ *coordinatorpb.Verdict, stores []*coordinatorpb.StoreStatus) {
	f := j.Facts(j.engine.Load(), nodes)
	for _, d := range f.Dependencies {
		stores = append(stores, &coordinatorpb.StoreStatus{Name: d.Name, Product: f.Products[d.Name], Reachable: d.State == "up", UnavailableReason: strings.ToValidUTF8(d.Error, "\uFFFD")})
	}
	return verdict.Judge(f).Message(), stores
}
