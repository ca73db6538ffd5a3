package entry

import "github.com/pairdb/coordinator/rpc/auth"

// OperatorRequest is a request to the port for operators, such as one of the console.
//
// Every request that needs the role admin leaves an entry in the audit log. A handler names the tenants whose data it
// shows with Call.AuditAccess. If it names none, the entry is written when the handler returns, and has no target.
type OperatorRequest struct {
	Name   string // Name is the operation in the audit log.
	Role   string // Role is what the token needs. An empty role admits every valid token.
	Token  Token
	Source Source
}

func (g *Gate) operatorCall(r OperatorRequest, caller *Caller) *Call {
	// A readOnly method has its repeats dropped. That suits all routes, because one name always has the same effect.
	method := &Method{Name: r.Name, Operation: OperationAdmin, readOnly: true, metadataOnly: r.Role != auth.AdminRole}
	return &Call{Method: method, Source: r.Source, Caller: caller, audit: &g.audit}
}

// auditOperator records an ended request, unless its handler has done so. refusal is why the handler has not run.
func (g *Gate) auditOperator(c *Call, refusal error) {
	if refusal != nil {
		c.fail(refusal)
	}
	if !c.accessAudited {
		g.audit.record(c)
	}
}
