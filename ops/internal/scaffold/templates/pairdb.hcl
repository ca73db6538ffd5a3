# One host of a PairDB cluster. pairdb.service has the command that starts it.
# The files named here are in this folder. PairDB's coordinator.hcl explains all settings.
node_id  = "auto"
data_dir = ${DATA_DIR}

# Tenants and the topology. Keys and values are on the storage nodes.
metadata "postgres" {
  url             = ${POSTGRES}
  password_file   = "postgres.password"
  max_connections = 5 # By default, Postgres allows 100 for all hosts together.
  min_connections = 1 # An idle host keeps only these.
}

# The records that make retries safe. "cluster" keeps them on the storage nodes.
idempotency "cluster" {}

# gRPC, for Go and the command line.
server {
  listen = "${LISTEN}50051"
  tls {
    cert_file = "host.pem"
    key_file  = "host-key.pem"
  }
}

# For Python, TypeScript and curl.
http {
  listen = "${LISTEN}50080"
  tls {
    cert_file = "host.pem"
    key_file  = "host-key.pem"
  }
}

# For Redis clients. The user name is the tenant, and the password is a token.
redis {
  listen = "${LISTEN}50379"
  tls {
    cert_file = "host.pem"
    key_file  = "host-key.pem"
  }
}

# The console, which asks for a token. Health and metrics are public, except for the series of tenants.
metrics {
  listen = "${LISTEN}9090"
  tls {
    cert_file = "host.pem"
    key_file  = "host-key.pem"
  }
}

# Clients need a token from "coordinator token".
auth {
  jwt {
    key "pairdb" {
      algorithm = "EdDSA"
      file      = "token.pem"
    }
  }
}

# Storage nodes accept only the certificates of hosts.
storage {
  tls {
    ca_file   = "ca.pem"
    cert_file = "host.pem"
    key_file  = "host-key.pem"
  }
}

${NODES}
