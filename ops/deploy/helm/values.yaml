# ops/docs/operations/kubernetes.md explains the tasks. Below, NAME is the name of the release.

# Replaces NAME in the names of all objects. It must not change after the installation.
fullnameOverride: ""

# true: each pod of the StatefulSet NAME-storage is a storage node and a coordinator, and there is no
# Deployment. The settings under `storage` apply to these pods; of `coordinator`, only `files` does.
# It cannot change after the installation.
combined: false

# `make image IMAGE=...` builds it. Push it to a registry that your machines can reach.
# Empty: pairdb-coordinator, with the chart's appVersion as its tag.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# A Secret that you create. Empty: NAME. Its keys:
#   DATABASE_PASSWORD, REDIS_PASSWORD  may be missing
#   token.pem                          verifies the tokens of clients
#   storage.token                      a token with the role storage, with which storage nodes join; not with combined
#   backup.token, monitor.token        tokens with these roles, for the backup, and for Prometheus and the scale-down check
#   admin.token                        replaces a missing one of these two in Jobs, but only if Helm can read the Secret
secret: ""

# Environment variables of coordinators. They override the configuration, and the chart's own
# variables. Usual ones: DATABASE_HOST, DATABASE_PORT, DATABASE_NAME, DATABASE_USER, REDIS_HOST,
# REDIS_PORT. A value is a text, or a source such as {secretKeyRef: {name: db, key: password}}.
env: {}

stores:
  # The store for the responses to retries: cluster (none beside the storage nodes), or any redis.
  # Empty: cluster. But separate coordinators keep the store with which they are installed, and begin
  # with redis if env has REDIS_HOST or REDIS_PORT, or if redisCA is set.
  idempotency: ""
  # Only before `upgrade finish` from 0.8.0: true accepts a Redis that can forget a record.
  redisMayLoseRecords: false
  # Keys of the Secret above, with the authorities that sign the certificates of the stores.
  # Without them, Redis has no TLS, and Postgres only if it offers it, without verification.
  postgresCA: ""
  redisCA: ""

# The contents of the block auth of the configuration. This key accepts the tokens of `coordinator token`.
# Add a jwt block for each identity provider.
# A block with jwks_url needs subject blocks, or names the claims to trust (see security.md).
auth: |
  jwt {
    key "pairdb" {
      algorithm = "EdDSA"
      file      = "/run/secrets/pairdb/token.pem"
    }
  }

# Blocks that the chart's configuration (templates/_config.tpl) lacks, such as limits or tracing.
# To give a new node a larger share of the data, write its storage_node block here, with virtual_nodes.
# The flag -virtual-nodes in storage.args can be overridden by the chart's block.
extraConfig: ""

# A whole configuration instead of the chart's: helm install --set-file config=my.hcl
# The chart adds the storage_node blocks.
config: ""

# Settings of all pods. Each `pods` further down overrides them: maps are merged, lists are replaced.
pods:
  labels: {}
  annotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  extraVolumes: []
  extraVolumeMounts: []
  # Where the platform assigns users, as OpenShift does, set the three ids to null.
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}

# The Service NAME-coordinator, for clients. All its ports need TLS and a token.
service:
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []
  # Besides gRPC on port 50051:
  redis: true # port 6379
  http: true # port 8080

coordinator:
  # Coordinators are added and removed with the CPU load.
  minReplicas: 2
  maxReplicas: 10
  # Keys of the Secret above that the configuration reads as files, in /run/secrets/pairdb.
  files: [token.pem]
  resources:
    requests: {cpu: "1", memory: 512Mi}
    limits: {memory: 1Gi}
  pods: {}

storage:
  # Before you lower this number, run `coordinator node scale-down NAME-storage NUMBER`.
  replicas: 3
  # Size of each volume. To change it, see "Enlarge the volumes" in kubernetes.md.
  size: 50Gi
  # Empty: the cluster's default.
  storageClass: ""
  # true: a node rather waits than share a machine with another, because both would fail together.
  onePerMachine: true
  # Nodes are spread over zones. true: a node rather waits than that a zone gets two more
  # than another.
  requireZones: false
  # What keeps a ready pod from being stopped while another is not ready. See "While a pod is not ready" in kubernetes.md.
  #   policy  a check in `helm upgrade`, and a ValidatingAdmissionPolicy, for which you need rights beyond the namespace
  #   helm    only the check
  #   none    nothing, for a repair
  guard: policy
  # Further flags and environment variables of `coordinator storage`; with combined, of `coordinator -config`.
  args: []
  env: {}
  # A node uses up to four fifths of its memory limit (-memory in args overrides that), mostly
  # to cache keys. So the request equals the limit.
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}
  pods: {}

# A Job that stops an upgrade or a rollback which would take away storage nodes that still hold data.
# These settings also apply to the Job that checks the configuration before each upgrade.
scaleDownCheck:
  # true: every upgrade runs it, and needs a coordinator that responds. With Argo CD, which cannot
  # tell whether storage.replicas became smaller, set it after the first sync. Only then does Argo CD
  # check the configuration.
  always: false
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {cpu: 500m, memory: 128Mi}
  pods: {}

backup:
  # s3://BUCKET/PREFIX/, with a prefix for this release alone. Empty: no backups.
  url: ""
  # The interval of the continuous backup. Empty: 1m, unless the release has a CronJob already, which then stays.
  every: ""
  # Or single backups from a CronJob, such as "17 3 * * *". They can be incremental only if they are at most a day apart.
  schedule: ""
  timeZone: Etc/UTC
  suspend: false
  # How long backups are kept, such as 36h or 30d. Empty: for ever, which needs a schedule.
  keep: 30d
  # Public keys of age (age1...) or SSH, for which backups are encrypted. Empty: no encryption.
  recipients: []
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secret: ""
  # Or annotations that give the ServiceAccount NAME-backup access, such as eks.amazonaws.com/role-arn.
  serviceAccountAnnotations: {}
  # Further flags and environment variables, such as AWS_REGION and AWS_ENDPOINT_URL.
  args: []
  env: {}
  # With a schedule, a backup that takes longer is stopped, so that it does not hold up the next one.
  deadlineSeconds: 72000
  # The limit is enough for the largest backup (see "In the bucket" in backup.md).
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 768Mi}
  pods: {}

tls:
  # cert-manager creates the Secrets below. With false you create them, each with ca.crt,
  # tls.crt and tls.key. For the release pairdb in the namespace pairdb (with combined, the
  # Secret of storage takes a host's certificate: leave out -role, and copy host.pem):
  #   coordinator certs -authority authority -role host pairdb-coordinator,pairdb-coordinator.pairdb.svc
  #   coordinator certs -authority authority -role storage 'pairdb-storage,*.pairdb-storage.pairdb.svc'
  #   secret() {
  #     kubectl create secret generic pairdb-$1-tls --from-file=ca.crt=authority/ca.pem \
  #       --from-file=tls.crt=hosts/$2.pem --from-file=tls.key=hosts/$2-key.pem
  #   }
  #   secret server pairdb-coordinator/host
  #   secret coordinator pairdb-coordinator/host
  #   secret storage pairdb-storage/storage
  certManager: true
  # TLS on the coordinators' ops port, where the console sends tokens. Probes and the ServiceMonitor
  # follow. Separate storage nodes have no console, and stay plain.
  ops: false
  # An existing issuer, as {name: ..., kind: ClusterIssuer}. It must provide ca.crt, which ACME
  # issuers do not. Storage nodes trust everybody who can get a certificate from it.
  # Empty: the chart creates an authority.
  issuerRef: {}
  # Empty: NAME-server-tls, and so on.
  secrets:
    server: "" # of coordinators, for clients
    coordinator: "" # of coordinators, for storage nodes; not with combined
    storage: "" # with combined, it must also be a client certificate for the name coordinator
  # More DNS names at which clients reach coordinators.
  hosts: []

networkPolicy:
  # Only coordinators can reach storage nodes.
  enabled: true
  # Who can reach the Service, as in `from` of a NetworkPolicy. Empty: everybody.
  clients: []
  # What coordinators can reach besides storage nodes: Postgres and Redis. The chart adds the ports of each
  # jwks_url and of the tracing endpoint in the configuration, and DATABASE_PORT and REDIS_PORT in env.
  egressPorts: [5432, 6379]
  # What storage nodes can reach besides coordinators, such as a collector of traces.
  storageEgressPorts: []

monitoring:
  # The namespace of Prometheus, which may scrape the pods.
  namespace: monitoring
  # This and the alerts need the Prometheus Operator. It gives Prometheus monitor.token, for the series of tenants.
  serviceMonitor: false
  # These two show only this release, by a label that the ServiceMonitor adds.
  alerts: false
  dashboard: false # a ConfigMap for Grafana's sidecar
  # Labels by which your Prometheus finds them, such as {release: kube-prometheus-stack}.
  labels: {}
