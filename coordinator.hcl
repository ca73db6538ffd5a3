# PairDB coordinator: all settings, with units and defaults. Settings that are
# commented out are off or have no default.
#
#   coordinator validate coordinator.hcl     check this file
#   coordinator -config coordinator.hcl      start with it
#
# Flags override environment variables, and these override this file. Durations
# are strings with a unit: "250ms", "2s", "5m", "24h". An empty environment
# variable of this file counts as unset. Certificates, keys and password files with
# a relative path are looked for in the working directory, and then beside this file.

# The name of this coordinator in vector clocks. Each running coordinator needs
# its own name. Starting a second one with the same name fails. "auto" takes the
# lowest free name of the form coordinator-N. With -storage-node, "auto" is the
# default, and takes the name of that storage node, unless that name begins with
# "coordinator-".
# A name is reserved for 15 s at a time. After a crash, the same host name and listen
# address get it back at once. A coordinator whose name was taken while it could not reach
# Postgres keeps serving under another.
# Environment: COORDINATOR_NODE_ID. Flag: -node-id.
node_id = "coordinator-1"

# Where this coordinator runs, for example the availability zone. Replicas in the same
# zone are asked first. Storage nodes have a flag -zone. Default: all are equally near.
# Environment: COORDINATOR_ZONE. Flag: -zone.
# zone = "eu-west-1a"

# Listening on a non-loopback address requires TLS and authentication (server.tls and
# auth). Otherwise the coordinator does not start. true lifts this requirement:
# everyone who can reach the address can then read and change all data. It also opens
# the console and profiles. Flag: -insecure.
insecure = false

# Where no token is needed, the HTTP API and the ops port respond only under localhost,
# IP addresses and these names, so that web pages cannot reach them by DNS rebinding.
# Health and metrics at a non-loopback address accept any name. Flag: -allowed-hosts.
# allowed_hosts = ["pairdb", "*.shop.svc", "*.shop.svc.cluster.local"]

# The directory for SQLite, Badger, this process's storage nodes, and the last topology,
# with which a coordinator starts while Postgres is down. Default with -dev: a
# temporary one. Flag: -data.
data_dir = "/var/lib/pairdb"

# The gRPC API.
server {
  # HOST:PORT. Port 0 picks a free port. Flag: -listen. A non-loopback address, such as
  # 0.0.0.0, requires TLS and authentication.
  listen = "127.0.0.1:50051"

  # Maximum number of client connections of each protocol, 1 to 1000000. Others are
  # rejected, or take the place of one of the tenant that has the most. It is lowered
  # so that all protocols together take at most half of the files that the process
  # may open (ulimit -n).
  max_connections = 1000

  # Timeout of a read, and of a write or delete, 1ms to 1h. A shorter
  # deadline of the client has precedence.
  # Give all coordinators the same timeouts: a freeze waits only as long as those of the
  # coordinator that it calls.
  read_timeout  = "10s"
  write_timeout = "10s"

  # Time for requests in flight to finish in a graceful shutdown (SIGTERM), 0s to 1h.
  shutdown_timeout = "30s"

  # TLS 1.2 or newer for clients. The files are PEM. All files with certificates
  # and keys are reloaded when they change, and on SIGHUP. With client_ca_file,
  # clients need a certificate signed by it. With client_names, the certificate
  # must be valid for one of these DNS names. Default: no TLS.
  # tls {
  #   cert_file      = "/etc/pairdb/server.pem"
  #   key_file       = "/etc/pairdb/server-key.pem"
  #   client_ca_file = "/etc/pairdb/clients-ca.pem"
  #   client_names   = ["app.example.com", "gateway.example.com"]
  # }
}

# An address for Redis clients. The user name is the tenant, the password its token.
# Without this block there is none, except with -dev: 127.0.0.1:50379. A non-loopback
# address requires a block tls, with the settings of server.tls, and auth.
# Flag: -redis-listen.
# redis {
#   listen = "127.0.0.1:6379"
#
#   # How many members a hash, a set, a sorted set or a list may have, 1 to 65536.
#   # Every change rewrites the whole collection. From 4096 members on, metrics and the log name the key.
#   max_members = 65536
#
#   # Whether clients may run Lua scripts.
#   scripts = true
# }

# An address for the HTTP API, with listen and tls as above. Without this block there is none,
# except with -dev: 127.0.0.1:50080. Flag: -http-listen.
# http {
#   listen = "127.0.0.1:8080"
# }

# The store for tenants and storage nodes: "postgres", which coordinators can
# share, or "sqlite", for a single coordinator. Exactly one block is required,
# except with -dev.
metadata "postgres" {
  # Either a URL ...
  # url = "postgres://coordinator@localhost:5432/pairdb_metadata?sslmode=verify-full"

  # ... or its parts. A host that begins with / is the directory of a Unix socket.
  # Environment: DATABASE_HOST, DATABASE_PORT, DATABASE_NAME, DATABASE_USER,
  # DATABASE_PASSWORD. They also override the parts of url.
  host     = "localhost"
  port     = 5432
  database = "pairdb_metadata"
  user     = "coordinator"
  password = "" # better: password_file or DATABASE_PASSWORD

  # A file with the password, which is read for each new connection. It excludes
  # password, and overrides DATABASE_PASSWORD and a password in url.
  # Line breaks at its end are ignored. A missing or empty file counts as a wrong password.
  # password_file = "/etc/pairdb/postgres.password"

  # The connection pool: maximum (1 to 100000) and minimum (0 to 100000) number of
  # connections, and the maximum age of a connection (1s to 24h).
  # The pool grows while queries wait longer than 100 ms, so all pools grow at once when
  # Postgres is slow. Every 10 s, one more connection checks the login.
  max_connections   = 50
  min_connections   = 10
  conn_max_lifetime = "30m"

  # TLS, with the same attributes as in storage. The server's certificate must be
  # valid for its host. Default: the sslmode of url; without one, TLS if the
  # server offers it, without verifying the certificate.
  # tls {
  #   ca_file = "/etc/pairdb/postgres-ca.pem"
  # }
}

# metadata "sqlite" {
#   # The database file. Default: metadata.db in data_dir.
#   path = "/var/lib/pairdb/metadata.db"
# }

# The store for the responses of writes with an idempotency key: "redis", which
# coordinators can share, "badger", for a single coordinator, or "cluster" for none.
# Exactly one block is required, except with -dev, which uses "badger". The storage
# nodes keep the deciding records, so the store may lose its data, and needs no settings.
idempotency "redis" {
  # HOST:PORT, or host and port separately. Environment: REDIS_HOST, REDIS_PORT.
  address = "localhost:6379"
  # host  = "localhost"
  # port  = 6379

  # Several servers: the nodes of a Redis cluster or, with master_name, sentinels.
  # addresses         = ["10.0.0.31:26379", "10.0.0.32:26379", "10.0.0.33:26379"]
  # master_name       = "pairdb"
  # sentinel_password = "" # the password of the sentinels

  # Whether a single address belongs to a Redis cluster, which names its other nodes.
  cluster = false

  # Environment: REDIS_PASSWORD. Default of username: Redis's default user.
  # username = "coordinator"
  password = ""

  # A file with the password, which is read for each new connection. It excludes
  # password, and overrides REDIS_PASSWORD.
  # It is not used for the sentinels.
  # password_file = "/etc/pairdb/redis.password"

  # These two have no effect once the cluster has version 9. Before that, Redis must
  # not lose a record. The first is the number of its replicas, 0 to 16, and the second
  # accepts a Redis that can forget, so that a retry can take effect twice.
  wait_replicas    = 0
  may_lose_records = false

  # Database number, 0 to 1048576.
  db = 0

  # Retries of a command (0 to 100), and the maximum (1 to 100000) and minimum (0
  # to 100000) number of connections.
  max_retries    = 3
  pool_size      = 100
  min_idle_conns = 10

  # How long idempotency keys are remembered, 1s to 720h.
  ttl = "24h"

  # TLS, with the same attributes as in storage. Default: no TLS.
  # tls {
  #   ca_file = "/etc/pairdb/redis-ca.pem"
  # }
}

# No store. The records on the storage nodes then count in the tenant's quota.
# idempotency "cluster" {
#   # Counts the running time of the storage nodes.
#   ttl = "24h"
# }

# idempotency "badger" {
#   # The directory. Default: idempotency in data_dir.
#   path = "/var/lib/pairdb/idempotency"
#   ttl  = "24h"
# }

# The store that the cluster is leaving, with the attributes of idempotency. The
# longer ttl of the two blocks applies to both. Needed only around
# "coordinator idempotency switch", before the cluster has version 9. Default: none.
# previous_idempotency "redis" {}

# Storage nodes to register at start, one block each, labelled with the node's ID.
# Nodes that are already members are not changed. Nodes that were removed from the
# cluster stay removed, with a warning. Nodes can also register themselves
# (coordinator storage -join) or be added with: coordinator node add.
# With the flag -storage-node ID, this process also runs the node of that block, with
# its data in data_dir/ID.
# That node listens on all interfaces if its address has a host name other than localhost,
# and has the zone of this coordinator. With TLS, the certificate in storage.tls must be
# valid for that host and for "coordinator".
# A new cluster is founded only after all of these nodes have responded. If they
# belong to a cluster, an empty metadata store is filled from them.
# storage_node "storage-1" {
#   # HOST:PORT. No default.
#   address = "10.0.0.11:50061"
#   # The node's weight as a number of virtual nodes, 1 to 4096. Default:
#   # hash_ring.virtual_nodes.
#   virtual_nodes = 150
# }

# Connections to storage nodes.
storage {
  # Number of storage nodes inside this process, 0 to 64. They are named storage-1,
  # storage-2 and so on. Default with -dev: 3.
  # Only one process of a cluster can have them. For a node in each, see storage_node.
  embedded = 0

  # TLS for connections to storage nodes. The files are PEM. A storage node's
  # certificate must be valid for the host that it advertises. cert_file and key_file
  # are this coordinator's own certificate. Storage nodes with -tls-client-ca require
  # one, by default for the DNS name "coordinator". The node of -storage-node serves
  # with this certificate too, and requires such a one from ca_file. Default: no TLS.
  # tls {
  #   ca_file   = "/etc/pairdb/storage-ca.pem"
  #   cert_file = "/etc/pairdb/coordinator.pem"
  #   key_file  = "/etc/pairdb/coordinator-key.pem"
  # }
}

# The distribution of keys over storage nodes.
hash_ring {
  # Default number of virtual nodes of embedded nodes and storage_node blocks, 1 to
  # 4096. Nodes that come by -join or node add have 150, or their -virtual-nodes.
  virtual_nodes = 150

  # How often the metadata store is compared with its copies on the storage nodes,
  # 100ms to 1h. The numbers of keys and the disk usage of the nodes are refreshed as
  # often. Changes of the ring arrive within a second anyway.
  update_interval = "30s"
}

# Maintenance tasks. The holder of the maintenance lease runs them for the whole cluster.
maintenance {
  # Limit for streaming to new replicas, anti-entropy and backups, in bytes per
  # second. At least 1024.
  # A job also slows down while requests wait at the coordinator that runs it, but not for
  # the clients of other coordinators.
  bytes_per_second = 67108864

  # How long nodes keep ranges that they no longer own, 1s to 24h. They are removed
  # earlier if the next topology change needs that.
  cleanup_delay = "1m"

  # Anti-entropy interval: the time in which all replicas are compared once, 1s to 168h.
  repair_interval = "1m"

  # How long hints stay in memory: versions that a storage node missed, 1s to 720h.
  # After that, anti-entropy repairs the node.
  hint_lifetime = "24h"

  # How long tombstones, and the keys of expired values, are kept after all replicas have
  # them. It counts the running time of the storage nodes. An incremental backup
  # must end within this time after the previous backup began. Minimum: the longer of
  # hint_lifetime and the idempotency ttl, plus consistency.write_timeout and a minute.
  # Default: the minimum plus 1/24 of it, but at most an hour more.
  # Below 4m plus write_timeout, the clients' automatic idempotency keys last as long as others.
  # tombstone_grace = "25h"

  # How long a deleted, overwritten or expired value may stay in the files of a storage
  # node, 1m to 8760h. A busy node rewrites all its data in three quarters of this time.
  # The command coordinator compact erases at once.
  erasure_deadline = "192h"
}

# How many replicas must respond, and how fast.
consistency {
  # The level of requests that name none: "one", "quorum" (a majority of the
  # replication factor) or "all".
  # With "one" or "all", a Redis pipeline runs one command at a time, and a command that
  # changes several keys still uses "quorum". With "one", MGET and EXISTS read key by key.
  default_level = "quorum"

  # Timeout for the responses of replicas, within server.write_timeout and
  # server.read_timeout, 1ms to 1h.
  write_timeout = "5s"
  read_timeout  = "3s"

  # Whether a read returns before all stale replicas are repaired. A read always waits
  # until a majority has the value, because that makes reads linearizable. If false,
  # it waits up to 400 ms for the others.
  repair_async = true

  # Whether a coordinator that reaches neither the metadata store nor a majority of
  # the storage nodes still serves the level "one". It then misses the revocations,
  # unique indexes and changes of tenants that are made meanwhile.
  serve_when_isolated = false
}

# The cache of tenants.
cache {
  # How long a cached tenant is used before it is read again, 1ms to 24h; longer
  # while the metadata store does not respond.
  tenant_config_ttl = "5m"

  # Maximum number of tenants, 1 to 1000000000.
  max_size = 10000
}

# Authentication. If this block exists, all RPCs of the API need the metadata
# "authorization: Bearer TOKEN". The claims of the token, a JSON Web Token, name the
# caller's tenants and roles. The role "admin" may manage tenants and storage nodes.
# The role "storage" may only register a storage node (-join).
# Default: no authentication. The command coordinator certs creates the key "pairdb"
# (token.pem, EdDSA), and coordinator token signs tokens with it.
# auth {
#   # One block for each issuer. Its keys and subjects are valid only for that issuer.
#   # One block may have no issuer, and gets the tokens that name no other block's.
#   jwt {
#     # Required claims. Default: not checked. With issuer, every key of the block is a
#     # provider's (but see jwks_url). Its tokens need audience, and have only the rights of
#     # the subject blocks and of the claims named below, so one of those is required.
#     issuer   = "https://login.example.com"
#     audience = "pairdb"
#
#     # Tolerated clock difference, 0s to 1h.
#     # A Redis pipeline that has begun when its token expires has this long to finish, so
#     # keep it above your longest one.
#     leeway = "30s"
#
#     # Verification keys, one block each, labelled with the key ID. The algorithm is
#     # HS, RS, PS or ES with 256, 384 or 512, or EdDSA (Ed25519). Tokens must use it.
#     # The file contains a public key or certificate in PEM or, for HS, the secret of
#     # at least 16 bytes, which a signer may use with or without the file's final line
#     # break. A JSON Web Key Set can be used instead or in addition. To rotate keys,
#     # configure the old and the new one together. Files are reloaded when they change,
#     # and on SIGHUP. Tokens of a removed key are rejected at once.
#     key "2026-01" {
#       algorithm = "EdDSA"
#       file      = "/etc/pairdb/jwt-2026-01.pem"
#     }
#     jwks_file = "/etc/pairdb/jwks.json"
#
#     # The key set of an identity provider; needs issuer and audience. It is fetched every
#     # 30s, and for an unknown key. The last good set is kept in data_dir. jwks_ca_file
#     # replaces the system's authorities, and $HTTPS_PROXY is then not used.
#     # A set has up to 1 MiB. Keys are skipped unless they are RSA of at least 2048 bits,
#     # P-256, P-384, P-521 or Ed25519, with the use sig, jwt-svid or none. A key block can
#     # stand beside it: its tokens without iss and aud are your own, with the default claims.
#     # It wins over a provider's key with the same ID.
#     jwks_url     = "https://login.example.com/keys"
#     jwks_ca_file = "/etc/pairdb/login-ca.pem"
#
#     # The rights of tokens with this claim sub, unless the claims below give them
#     # tenants, grants or one of PairDB's roles.
#     subject "system:serviceaccount:shop:backend" {
#       grants = ["shop:write:carts/"]
#       roles  = ["monitor"]
#     }
#
#     # The claims with the caller's tenants, roles and grants. Each is a list of strings;
#     # the first two may be one string. The tenant "*" stands for all tenants.
#     # Default: these names in a block without issuer. With one, a claim is ignored
#     # unless it is named here.
#     # The claim node_id is always obeyed, because it only takes rights away. Unknown roles
#     # are ignored.
#     tenant_claim = "tenant_id"
#     roles_claim  = "roles"
#     grants_claim = "grants"
#   }
# }

# Limits of this coordinator. Requests beyond them are rejected. Coordinators do not
# share these limits.
limits {
  # Maximum size of a value in bytes, 1 to 10485760 (10 MiB). A restore ignores it.
  max_value_bytes = 10485760

  # Maximum number of operations in flight, 1 to 1000000000. While all operations use
  # more than a quarter of the time until their deadlines, the coordinator admits fewer.
  # Tenants with the most operations in flight are rejected first.
  max_in_flight = 10000

  # Maximum size of all values in memory, in bytes, 1048576 (1 MiB) to
  # 1125899906842624. One half is for values that are being written, the other half for
  # requests that are arriving, running transactions, and responses that wait to be sent.
  # No tenant gets all of it.
  # A Redis client that fills it with a pipeline, and reads no replies, is disconnected
  # after 30 s.
  max_held_bytes = 536870912

  # Default limits of each tenant; 0 means no limit. The command coordinator tenant
  # set-limits changes them for one tenant. Short bursts may use the allowance of one
  # second at once. Operations in batches and pipelines count individually. Bytes are
  # those of values written and read.
  tenant {
    operations_per_second = 0
    bytes_per_second      = 0
    concurrency           = 0 # operations in flight
    stored_bytes          = 0 # of keys and values, in the whole cluster; beyond it, writes fail with QUOTA_EXCEEDED
  }
}

# The audit log: JSON objects for flushes, administrative changes, and roles that see keys, with time, caller,
# operation, target and outcome. Default: the entries go to the log, at every log level.
# Repeated requests are summarized, but each new target gets an entry, so a valid token can
# flood the log; revoke it then. Profiles at a loopback address, and the console without
# auth, leave no entry.
# "coordinator tenant set ID -audit" adds the writes and refusals of a tenant.
# audit {
#   file = "/var/log/pairdb/audit.jsonl"
# }

# The HTTP server with health, metrics and the console.
metrics {
  # false hides only the metrics.
  enabled = true

  # HOST:PORT. Port 0 picks a free port. Flag: -ops-listen. On a non-loopback address,
  # health and metrics are public. The console and profiles need a
  # token, so without authentication they are not available there.
  # With auth, the series that name a tenant need a token with the role monitor.
  listen = "127.0.0.1:9090"

  path = "/metrics"

  # Whether to serve /debug/pprof.
  pprof = false

  # As in server. Recommended on a non-loopback address, because the console sends tokens
  # and values. With client_ca_file, probes and scrapers need a certificate too.
  # tls {
  #   cert_file = "/etc/pairdb/host.pem"
  #   key_file  = "/etc/pairdb/host-key.pem"
  # }
}

logging {
  # "trace", "debug", "info", "warn" or "error". Environment: LOG_LEVEL.
  # Flag: -log-level.
  level = "info"

  # "json" or "text". Default with -dev: "text". Flag: -log-format.
  format = "json"
}

# OpenTelemetry traces: a span for each RPC, each operation of a pipeline or batch,
# and each call to a storage node. Storage nodes add their own spans if they are
# started with -trace-endpoint. Default: no traces. Environment variables alone do not
# enable them.
# Spans whose names begin with "replica" are calls to storage nodes, "storage" is the work
# there, "record" a step in the idempotency store, and "transaction" a phase of a commit.
# Filter by the attributes pairdb.tenant.id, pairdb.node.id, pairdb.consistency and
# pairdb.error.reason.
# tracing {
#   # HOST:PORT of a collector that accepts OTLP over gRPC. Environment:
#   # OTEL_EXPORTER_OTLP_ENDPOINT. It may be a URL; http:// means insecure.
#   endpoint = "localhost:4317"
#
#   # true: no TLS.
#   insecure = false
#
#   # Headers for the collector, such as an API key. The environment variable
#   # OTEL_EXPORTER_OTLP_HEADERS replaces them.
#   headers = { "x-api-key" = "" }
#
#   # Share of requests that are traced, 0 to 1. If a request has a W3C trace context
#   # (traceparent), that decides.
#   sample_ratio = 0.01
#
#   # Whether spans contain keys. Consider who can read the traces, and that deleting a
#   # key does not delete it there.
#   record_keys = false
#
#   # Maximum number of spans that wait for the collector, 1 to 1000000, about 1 KiB
#   # each. Others are dropped and counted. Requests never wait.
#   queue_size = 4096
#
#   # Timeout of an export to the collector, 1ms to 1h.
#   timeout = "10s"
#
#   # The same attributes as in storage. Default: the system's certificate authorities.
#   tls {
#     ca_file = "/etc/pairdb/collector-ca.pem"
#   }
# }
