metadata "postgres" {
  url = "postgres://u:secret@database:port/pairdb" # ERROR: Invalid url
}

idempotency "cluster" {}
