package verdict

import (
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Message converts the diagnosis of the cluster's health to the protobuf message that clients get.
func (v Verdict) Message() *pb.Verdict {
	m := &pb.Verdict{State: v.State}
	for _, f := range v.Findings {
		m.Findings = append(m.Findings, &pb.Finding{
			Severity: int32(f.Severity), What: f.What, Means: f.Means, Do: f.Do,
		})
	}
	return m
}
