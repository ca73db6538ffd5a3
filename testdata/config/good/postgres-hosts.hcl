metadata "postgres" {
  url = "postgresql://u:secret@[::1],a:5432,b/pairdb?sslmode=disable"
}
idempotency "cluster" {}
