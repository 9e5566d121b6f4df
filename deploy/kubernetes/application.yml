# An application with the proxy as its sidecar, for the nodes of aiondb-ha.yml with the engine postgres or aiondb.
# Create the proxy's secret first, with a token that can only read (docs/access.md):
#
#   kubectl create secret generic aiondb-ha-proxy --from-file=read-token --from-file=ca.pem
#
# A sidecar starts before the application and stops after it. That needs Kubernetes 1.29 or later.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: application
spec:
  replicas: 2
  selector:
    matchLabels: {app: application}
  template:
    metadata:
      labels: {app: application}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - name: proxy
          restartPolicy: Always
          image: aiondb-ha:v0.1.0
          args: [proxy, --listen, "127.0.0.1:6432", --metrics, ":7790", --log-format, json]
          resources:
            requests: {cpu: 100m, memory: 64Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: DOMAIN, value: "aiondb-ha.$(NAMESPACE).svc.cluster.local"}
            - name: AIONDB_HA_API_ADDR
              value: aiondb-ha-1.$(DOMAIN):7700,aiondb-ha-2.$(DOMAIN):7700,aiondb-ha-3.$(DOMAIN):7700
            - {name: AIONDB_HA_API_TOKEN_FILE, value: /secrets/read-token}
            - {name: AIONDB_HA_API_CA, value: /secrets/ca.pem}
          ports:
            - {name: proxy-metrics, containerPort: 7790}
          startupProbe: # the application starts when the proxy knows a primary
            httpGet: {path: /ready, port: proxy-metrics}
            periodSeconds: 1
            failureThreshold: 600
          volumeMounts:
            - {name: proxy-secrets, mountPath: /secrets, readOnly: true}
      containers:
        - name: application
          image: your-application
          env:
            - {name: PGHOST, value: 127.0.0.1}
            - {name: PGPORT, value: "6432"}
      volumes:
        - name: proxy-secrets
          secret: {secretName: aiondb-ha-proxy, defaultMode: 0440}
