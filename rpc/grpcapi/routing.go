package grpcapi

// routingHints returns the fields group and partition_by for the response to a request that has succeeded.
func (s *service) routingHints(tenant string) (group, partitionBy string) {
	group = s.gate.Group()
	if group == "" {
		return "", ""
	}
	return group, s.gate.PartitionBy(tenant)
}

// addRoutingHints sets group and partition_by in the stream's next message, which has the answers to operations.
func (p *pipeline) addRoutingHints(operations []*pipelined) {
	gate := p.service.gate
	message := &p.responses.message
	message.Group = gate.Group()
	if message.Group == "" {
		return
	}

	var tenant, rule string
	for i, o := range operations {
		if !o.Served() {
			continue // The caller may have no right to know the rule, or that the tenant exists.
		}
		if o.Tenant != tenant {
			tenant = o.Tenant
			rule = gate.PartitionBy(tenant)
		}
		message.Answers[i].PartitionBy = rule
	}
}
