metadata "postgres" {
  url = "postgres://u:secret@database:port/pairdb" # ERROR: Invalid url
}

idempotency "postgres" {
  url = "postgresql://u:secret@[::1],a:5432,b/pairdb?sslmode=disable"
}
