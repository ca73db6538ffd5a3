# A trial on one small machine. All replicas fail with that machine.
stores:
  idempotency: cluster
coordinator:
  minReplicas: 1
  maxReplicas: 1
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 512Mi}
storage:
  onePerMachine: false
  # A node rejects writes while less than 1 GiB is free.
  size: 4Gi
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 512Mi}
