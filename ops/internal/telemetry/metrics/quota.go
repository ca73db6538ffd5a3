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
	p.Collect(func(w *Writer) {
		for _, q := range read(maxQuotas) {
			tenant := label(tenantLabel, q.Tenant)
			w.Gauge("coordinator_tenant_stored_bytes",
				"Bytes of the keys and values of a tenant with a quota. "+
					"Only tenants that have written since the start are listed, at most the 100 fullest.",
				float64(q.Stored), tenant)
			w.Gauge("coordinator_tenant_stored_bytes_limit", "The quota of that tenant in bytes.", float64(q.Limit),
				tenant)
			for _, a := range q.Allowances {
				allowance := label("allowance", a.Name)
				w.Gauge("coordinator_tenant_allowance_bytes", "Bytes of one kind of overhead of a tenant with a quota.",
					float64(a.Stored), allowance, tenant)
				w.Gauge("coordinator_tenant_allowance_bytes_limit",
					"The bytes at which that overhead causes rejections.", float64(a.Limit), allowance, tenant)
			}
		}
	})
}
