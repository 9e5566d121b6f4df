# Three nodes with PostgreSQL, and the Service aiondb-ha-primary, which leads to the primary.
# docs/start/kubernetes.md creates the image and the three secrets. The image chooses the engine.
#
# An API server has validated this file, and its pods were imitated. No real cluster has run it.
# The pods are numbered from 1, like the nodes. That needs Kubernetes 1.28 or later.
apiVersion: v1
kind: Service
metadata:
  name: aiondb-ha
  labels: {app: aiondb-ha}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other before any is ready
  selector: {app: aiondb-ha}
  ports:
    - {name: nodes, port: 7600}
    - {name: api, port: 7700}
    - {name: database, port: 7800}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: aiondb-ha
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app: aiondb-ha}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: aiondb-ha
spec:
  serviceName: aiondb-ha
  replicas: 3
  ordinals: {start: 1}
  podManagementPolicy: Parallel # a new cluster begins when all nodes run
  updateStrategy: {type: OnDelete} # a rolling update would take a second pod while one is sick; evict them instead
  selector:
    matchLabels: {app: aiondb-ha}
  template:
    metadata:
      labels: {app: aiondb-ha}
    spec:
      terminationGracePeriodSeconds: 90 # the node hands over first
      enableServiceLinks: false # their variables would begin with AIONDB_HA_, like settings
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532 # any other ID works too
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch # spares each start a walk through all files
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: aiondb-ha}
      containers:
        - name: node
          image: aiondb-ha-postgres:v0.1.5 # from `make image ENGINE=postgres`
          resources: # no limit for the CPU: a throttled node misses heartbeats
            requests: {cpu: 500m, memory: 1Gi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          envFrom: # more settings, and the variables of AionDB or of an archive_command
            - secretRef: {name: aiondb-ha-env, optional: true}
          env:
            - name: AIONDB_HA_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: DOMAIN, value: "aiondb-ha.$(NAMESPACE).svc.cluster.local"}
            - name: AIONDB_HA_CLUSTER_NODES
              value: aiondb-ha-1.$(DOMAIN):7600,aiondb-ha-2.$(DOMAIN):7600,aiondb-ha-3.$(DOMAIN):7600
            - {name: AIONDB_HA_BIND_ADDR, value: 0.0.0.0}
            - {name: AIONDB_HA_API_ADDR, value: "0.0.0.0:7700"}
            - {name: AIONDB_HA_DATA_ADDR, value: "0.0.0.0:7800"}
            - {name: AIONDB_HA_AUTH_TOKEN_FILE, value: /secrets/secret}
            - {name: AIONDB_HA_API_TOKEN_FILE, value: /secrets/api-token}
            - {name: AIONDB_HA_LOG_FORMAT, value: json}
          ports:
            - {name: nodes, containerPort: 7600}
            - {name: gossip, containerPort: 7600, protocol: UDP}
            - {name: api, containerPort: 7700}
            - {name: database, containerPort: 7800}
          startupProbe: # the node may wait for DNS, and a database may have to recover
            httpGet: {path: /health, port: api, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /health, port: api, scheme: HTTPS}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /in-sync, port: api, scheme: HTTPS}
            periodSeconds: 2
            successThreshold: 2
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: shm, mountPath: /dev/shm}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          secret: {secretName: aiondb-ha, defaultMode: 0440}
        - name: shm # for the lease and for parallel queries, which need more than a container's 64 MB
          emptyDir: {medium: Memory}
        - name: tmp # for commands such as `serve --check`
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# Only a ready pod gets traffic, and a replica must be ready for an update to go on. So no selector can pick the
# primary, and this Service leads to proxies, which also keep sessions through a switchover.
apiVersion: v1
kind: Service
metadata:
  name: aiondb-ha-primary
  labels: {app: aiondb-ha-proxy}
spec:
  selector: {app: aiondb-ha-proxy}
  ports:
    - {name: sql, port: 5432, targetPort: sql}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: aiondb-ha-proxy
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app: aiondb-ha-proxy}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: aiondb-ha-proxy
spec:
  replicas: 2
  selector:
    matchLabels: {app: aiondb-ha-proxy}
  template:
    metadata:
      labels: {app: aiondb-ha-proxy}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: aiondb-ha-proxy}
      containers:
        - name: proxy
          image: aiondb-ha-postgres:v0.1.5
          args:
            - proxy
            - --listen=0.0.0.0:5432
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
            - --server=sslmode=verify-full
            - --server=sslrootcert=/secrets/aiondb-ha-ca.pem
            - --metrics=:7790
            - --log-format=json
          resources:
            requests: {cpu: 250m, memory: 128Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: DOMAIN, value: "aiondb-ha.$(NAMESPACE).svc.cluster.local"}
            - name: AIONDB_HA_API_ADDR
              value: aiondb-ha-1.$(DOMAIN):7700,aiondb-ha-2.$(DOMAIN):7700,aiondb-ha-3.$(DOMAIN):7700
            - {name: AIONDB_HA_API_TOKEN_FILE, value: /secrets/read-token}
            - {name: AIONDB_HA_API_CA, value: /secrets/aiondb-ha-ca.pem}
          ports:
            - {name: sql, containerPort: 5432}
            - {name: metrics, containerPort: 7790}
          lifecycle:
            preStop: # the Service still sends new connections for a moment
              exec: {command: [sleep, "10"]}
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: tls, mountPath: /tls, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: aiondb-ha-proxy, defaultMode: 0440}
        - name: tls
          secret: {secretName: aiondb-ha-primary, defaultMode: 0440}
