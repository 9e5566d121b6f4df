# An application with the proxy as its sidecar, for the nodes of aiondb-ha.yml with the engine postgres or aiondb.
# docs/start/kubernetes.md creates the secret aiondb-ha-proxy.
#
# An API server has validated this file. No real cluster has run it.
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
      enableServiceLinks: false # their variables would begin with AIONDB_HA_, like settings
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - name: proxy
          restartPolicy: Always
          image: aiondb-ha:v0.1.5 # from `make image`
          args:
            - proxy
            - --listen=127.0.0.1:6432
            - --server=sslmode=verify-full
            - --server=sslrootcert=/secrets/aiondb-ha-ca.pem
            - --metrics=:7790
            - --log-format=json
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
            - {name: AIONDB_HA_API_CA, value: /secrets/aiondb-ha-ca.pem}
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
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env:
            - {name: PGHOST, value: 127.0.0.1}
            - {name: PGPORT, value: "6432"}
      volumes:
        - name: proxy-secrets
          secret: {secretName: aiondb-ha-proxy, defaultMode: 0440}
