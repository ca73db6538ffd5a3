metadata "postgres" {
  session_url = "postgres://coordinator@database:5432/pairdb" # ERROR: Removed session url
}
idempotency "postgres" {} # ERROR: Removed idempotency backend
previous_idempotency "postgres" { # ERROR: Removed idempotency backend
  url = "postgres://coordinator@database:5432/records"
}
