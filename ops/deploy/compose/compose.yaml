# Two coordinators, three storage nodes, Postgres and Redis, with TLS and tokens.
# It needs certificates in ./hosts, and two passwords in ./.env. The commands that create
# them are in ops/docs/operations/deploy.md, under "Docker Compose".
name: pairdb

x-process: &process
  image: pairdb-coordinator:latest # from "make image"
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s # Requests in flight finish, and then the stores close.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-coordinator: &coordinator
  <<: *process
  command: -config /etc/pairdb/coordinator.hcl
  environment:
    DATABASE_HOST: postgres
    DATABASE_PASSWORD: ${DATABASE_PASSWORD:?put it into .env}
    REDIS_HOST: redis
    REDIS_PASSWORD: ${REDIS_PASSWORD:?put it into .env}
  # The log includes the log of writes. This driver has no rate limit, and keeps the last 1 GB.
  logging:
    driver: local
    options: {max-size: 100m, max-file: "10", mode: blocking}
  # These need not be healthy: a coordinator waits for what it needs.
  depends_on: [postgres, redis, storage-1, storage-2, storage-3]

x-storage: &storage
  <<: *process
  environment:
    STORAGE_TLS_CERT: /etc/pairdb/certs/storage.pem
    STORAGE_TLS_KEY: /etc/pairdb/certs/storage-key.pem
    STORAGE_TLS_CLIENT_CA: /etc/pairdb/certs/ca.pem

services:
  coordinator-1:
    <<: *coordinator
    hostname: coordinator-1
    ports:
      - 127.0.0.1:50051:50051 # gRPC
      - 127.0.0.1:50080:50080 # HTTP
      - 127.0.0.1:50379:50379 # Redis clients
      - 127.0.0.1:9090:9090 # health, metrics and the console
    volumes:
      - ./coordinator.hcl:/etc/pairdb/coordinator.hcl:ro
      - ./hosts/coordinator-1:/etc/pairdb/certs:ro
      - coordinator-1:/var/lib/pairdb

  coordinator-2:
    <<: *coordinator
    hostname: coordinator-2
    ports:
      - 127.0.0.1:50052:50051 # gRPC
      - 127.0.0.1:50081:50080 # HTTP
      - 127.0.0.1:50380:50379 # Redis clients
      - 127.0.0.1:9091:9090 # health, metrics and the console
    volumes:
      - ./coordinator.hcl:/etc/pairdb/coordinator.hcl:ro
      - ./hosts/coordinator-2:/etc/pairdb/certs:ro
      - coordinator-2:/var/lib/pairdb

  storage-1:
    <<: *storage
    command: storage -id storage-1 -data /var/lib/pairdb/node -listen 0.0.0.0:7000 -ops-listen 0.0.0.0:9090
    volumes:
      - ./hosts/storage-1:/etc/pairdb/certs:ro
      - storage-1:/var/lib/pairdb

  storage-2:
    <<: *storage
    command: storage -id storage-2 -data /var/lib/pairdb/node -listen 0.0.0.0:7000 -ops-listen 0.0.0.0:9090
    volumes:
      - ./hosts/storage-2:/etc/pairdb/certs:ro
      - storage-2:/var/lib/pairdb

  storage-3:
    <<: *storage
    command: storage -id storage-3 -data /var/lib/pairdb/node -listen 0.0.0.0:7000 -ops-listen 0.0.0.0:9090
    volumes:
      - ./hosts/storage-3:/etc/pairdb/certs:ro
      - storage-3:/var/lib/pairdb

  postgres:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_USER: coordinator
      POSTGRES_DB: pairdb_metadata
      POSTGRES_PASSWORD: ${DATABASE_PASSWORD:?put it into .env}
    volumes:
      - postgres:/var/lib/postgresql/data

  redis:
    image: redis:8
    restart: unless-stopped
    command: redis-server --requirepass "${REDIS_PASSWORD:?put it into .env}"
    volumes:
      - redis:/data

volumes:
  coordinator-1:
  coordinator-2:
  storage-1:
  storage-2:
  storage-3:
  postgres:
  redis:
