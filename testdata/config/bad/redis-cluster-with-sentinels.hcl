metadata "sqlite" {}
idempotency "redis" {
  master_name = "pairdb"
  cluster     = true # ERROR: Cluster with sentinels
}
