# `make image` builds it. Push it to a registry that your nodes can reach.
image: pairdb-coordinator:latest
imagePullSecrets: []

# A Secret that you create. Its keys:
#   DATABASE_PASSWORD, REDIS_PASSWORD  may be missing
#   token.pem                          verifies the tokens of clients
#   storage.token                      a token with the role storage, with which storage nodes join
#   admin.token                        an administrator's token; only the Job that removes storage nodes gets it
secret: pairdb

# Environment variables of coordinators. They override the configuration. Usual ones:
# DATABASE_HOST, DATABASE_PORT, DATABASE_NAME, DATABASE_USER, REDIS_HOST, REDIS_PORT.
env: {}

# The text of a configuration file that replaces coordinator.hcl of this chart:
#   helm install --set-file config=my.hcl
config: ""

coordinator:
  # Coordinators are added and removed with the CPU load.
  minReplicas: 2
  maxReplicas: 10
  # Keys of the Secret above that the configuration reads as files, in
  # /run/secrets/pairdb.
  files: [token.pem]
  resources:
    requests: {cpu: "1", memory: 512Mi}
    limits: {memory: 1Gi}

storage:
  # Change this number only with `helm upgrade`. It copies the data of the nodes that go
  # to the others first. `kubectl scale` does not.
  replicas: 3
  # Size of each volume. It cannot be changed here afterwards.
  size: 50Gi
  # Empty: the cluster's default.
  storageClass: ""
  # Nodes are spread over zones. true: a node rather waits than that a zone gets two more
  # than another.
  requireZones: false
  # Further flags of `coordinator storage`.
  args: []
  # A node uses up to four fifths of its memory limit (-memory in args overrides that), mostly
  # to cache keys. So the request equals the limit.
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}

tls:
  # cert-manager creates the Secrets below. With false you create them, each with ca.crt,
  # tls.crt and tls.key. For a trial in the namespace pairdb:
  #   coordinator certs -dev certs -hosts 'coordinator,coordinator.pairdb.svc,*.storage.pairdb.svc'
  #   for name in server coordinator storage; do
  #     kubectl create secret generic $name-tls --from-file=ca.crt=certs/ca.pem \
  #       --from-file=tls.crt=certs/$name.pem --from-file=tls.key=certs/$name-key.pem
  #   done
  certManager: true
  # An existing issuer, as {name: ..., kind: ClusterIssuer}. It must provide ca.crt, which
  # ACME issuers do not. Empty: the chart creates an authority.
  issuerRef: {}
  secrets:
    server: server-tls # of coordinators, for clients
    coordinator: coordinator-tls # of coordinators, for storage nodes
    storage: storage-tls
  # More DNS names at which clients reach coordinators.
  hosts: []

networkPolicy:
  # Only coordinators can reach storage nodes.
  enabled: true
  # What coordinators can reach besides storage nodes: Postgres and Redis.
  egressPorts: [5432, 6379]

monitoring:
  # The namespace of Prometheus, which may scrape the pods.
  namespace: monitoring
  # These two need the Prometheus Operator.
  serviceMonitor: false
  alerts: false
  # A ConfigMap for Grafana's sidecar.
  dashboard: false
  # Labels by which your Prometheus finds them, such as {release: kube-prometheus-stack}.
  labels: {}
