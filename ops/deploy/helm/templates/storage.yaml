# Gives each storage node a permanent name. Nodes must be reachable before they are
# ready, because the coordinator calls them when they register.
apiVersion: v1
kind: Service
metadata:
  name: storage
  labels:
    app: storage
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: storage
  ports:
    - name: grpc
      port: 7000
      targetPort: grpc
    - name: ops
      port: 9090
      targetPort: ops
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: storage
  labels:
    app: storage
spec:
  serviceName: storage
  replicas: {{ .Values.storage.replicas }}
  selector:
    matchLabels:
      app: storage
  # Nodes start in parallel. Updates restart one node at a time, from the last to the
  # first. The next one follows when the previous one has been ready long enough to
  # receive its hints.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 30
  # Volumes of removed nodes remain until somebody deletes them.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    metadata:
      labels:
        app: storage
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9090"
        prometheus.io/path: /metrics
    spec:
      serviceAccountName: storage
      {{- include "pod" . | nindent 6 }}
      # Operations in flight have 10 s. Then the store is closed.
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.storage.requireZones }}
          labelSelector:
            matchLabels:
              app: storage
      # Two replicas of a key should not fail together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: storage
      containers:
        - name: storage
          {{- include "container" . | nindent 10 }}
          args:
            - storage
            - -id=$(POD_NAME)
            - -listen=0.0.0.0:7000
            - -advertise=$(POD_NAME).storage.$(POD_NAMESPACE).svc:7000
            - -data=/var/lib/pairdb/node
            - -ops-listen=0.0.0.0:9090
            - -tls-cert=/run/secrets/pairdb/storage.pem
            - -tls-key=/run/secrets/pairdb/storage-key.pem
            - -tls-client-ca=/run/secrets/pairdb/ca.pem
            - -join=coordinator:50051
            - -ca=/run/secrets/pairdb/ca.pem
            - -token-file=/run/secrets/pairdb/storage.token
            {{- range .Values.storage.args }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - name: grpc
              containerPort: 7000
            - name: ops
              containerPort: 9090
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Kubernetes copies this label from the machine since 1.35. Before, it is empty.
            - name: STORAGE_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          resources:
            {{- toYaml .Values.storage.resources | nindent 12 }}
          # A node is not ready while it opens its store or is rebuilt. A restart would not help.
          startupProbe:
            httpGet:
              path: /health/live
              port: ops
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              path: /health/live
              port: ops
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /health/ready
              port: ops
            periodSeconds: 5
            timeoutSeconds: 3
          volumeMounts:
            - name: data
              mountPath: /var/lib/pairdb
            - name: secrets
              mountPath: /run/secrets/pairdb
              readOnly: true
      volumes:
        {{- include "storage.secrets" (dict "values" .Values "token" "storage.token") | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app: storage
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with .Values.storage.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
---
# A majority of three replicas must remain.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: storage
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: storage
