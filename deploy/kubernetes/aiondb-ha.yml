# Three nodes. Create the secrets first:
#
#   aiondb-ha token -o secret && aiondb-ha token -o api-token
#   kubectl create secret generic aiondb-ha --from-file=secret --from-file=api-token
#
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
  selector:
    matchLabels: {app: aiondb-ha}
  template:
    metadata:
      labels: {app: aiondb-ha}
    spec:
      terminationGracePeriodSeconds: 20 # the node hands over first
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: aiondb-ha}
      containers:
        - name: node
          image: aiondb-ha:v0.1.0 # from `make image VERSION=v0.1.0`
          resources: # no limit for the CPU: a throttled node misses heartbeats
            requests: {cpu: 500m, memory: 256Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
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
            httpGet: {path: /ready, port: api, scheme: HTTPS}
            periodSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: aiondb-ha, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
