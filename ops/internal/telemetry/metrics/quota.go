package metrics

// Quota is a tenant's storage use and storage limit.
type Quota struct {
	Tenant        string
	Stored, Limit int64 // Both values are in bytes.
	Allowances    []Allowance
}

// Allowance is a tenant's use of the room for one kind of overhead.
type Allowance struct {
	Name          string
	Stored, Limit int64 // Both values are in bytes.
}

// maxQuotas limits the tenants whose quotas are listed.
const maxQuotas = maxTenants

// Quotas adds the tenants that are closest to the storage quota. The function read returns at most n tenants.
func (p *Page) Quotas(read func(n int) []Quota) {
	each := func(name, help string, of func(Quota) int64) {
		p.add(family{name, "gauge", help, func(w *writer) {
			for _, q := range read(maxQuotas) {
				w.sample(name, label("tenant", q.Tenant), float64(of(q)))
			}
		}})
	}
	each("coordinator_tenant_stored_bytes",
		"Bytes of the keys and values of a tenant with a quota. Only tenants that have written since the start are listed, at most the 100 fullest.",
		func(q Quota) int64 { return q.Stored })
	each("coordinator_tenant_stored_bytes_limit", "The quota of that tenant in bytes.",
		func(q Quota) int64 { return q.Limit })
	eachAllowance := func(name, help string, of func(Allowance) int64) {
		p.add(family{name, "gauge", help, func(w *writer) {
			for _, q := range read(maxQuotas) {
				for _, a := range q.Allowances {
					w.sample(name, label("allowance", a.Name)+","+label("tenant", q.Tenant), float64(of(a)))
				}
			}
		}})
	}
	eachAllowance("coordinator_tenant_allowance_bytes", "Bytes of one kind of overhead of a tenant with a quota.",
		func(a Allowance) int64 { return a.Stored })
	eachAllowance("coordinator_tenant_allowance_bytes_limit", "The bytes at which that overhead causes rejections.",
		func(a Allowance) int64 { return a.Limit })
}
