-- What restores and undos keep in a tenant's record: coord.TenantState as JSON, or empty.
ALTER TABLE tenants ADD COLUMN state TEXT NOT NULL DEFAULT '';
