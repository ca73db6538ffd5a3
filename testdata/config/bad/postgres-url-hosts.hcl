metadata "postgres" {
  url = "postgres://[::1]:5432,database:70000/pairdb" # ERROR: Invalid url
}

idempotency "cluster" {}
