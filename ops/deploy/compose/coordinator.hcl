# The coordinators of compose.yaml, which sets the hosts and the passwords of the stores.
# The file coordinator.hcl at the top of the repository explains all settings.
node_id  = "auto"
data_dir = "/var/lib/pairdb"

metadata "postgres" {
  max_connections = 10 # By default, Postgres allows 100 for all coordinators together.
  min_connections = 1
}

idempotency "redis" {}

# gRPC, for Go and the command line.
server {
  listen = "0.0.0.0:50051"
  tls {
    cert_file = "certs/host.pem"
    key_file  = "certs/host-key.pem"
  }
}

# For Python, TypeScript and curl.
http {
  listen = "0.0.0.0:50080"
  tls {
    cert_file = "certs/host.pem"
    key_file  = "certs/host-key.pem"
  }
}

# For Redis clients. The user name is the tenant, and the password is a token.
redis {
  listen = "0.0.0.0:50379"
  tls {
    cert_file = "certs/host.pem"
    key_file  = "certs/host-key.pem"
  }
}

# The console, which asks for a token. Health and metrics are public, except for the series of tenants.
metrics {
  listen = "0.0.0.0:9090"
  tls {
    cert_file = "certs/host.pem"
    key_file  = "certs/host-key.pem"
  }
}

# Clients need a token from "coordinator token".
auth {
  jwt {
    key "pairdb" {
      algorithm = "EdDSA"
      file      = "certs/token.pem"
    }
  }
}

# Storage nodes accept only the certificates of coordinators.
storage {
  tls {
    ca_file   = "certs/ca.pem"
    cert_file = "certs/host.pem"
    key_file  = "certs/host-key.pem"
  }
}

storage_node "storage-1" { address = "storage-1:7000" }
storage_node "storage-2" { address = "storage-2:7000" }
storage_node "storage-3" { address = "storage-3:7000" }
