# One server with a volume. docs/operating/kubernetes.md says how to install it.
#
# The Services select their pod by name, so that they can never lead to two servers. If kustomize renames the pod, patch them.
# Otherwise they select no pod, or the ticketing-0 of another installation in the namespace.
#   namePrefix: prod-
#   patches:
#     - target: {kind: Service, labelSelector: app=ticketing}
#       patch: |
#         - {op: replace, path: /spec/selector/statefulset.kubernetes.io~1pod-name, value: prod-ticketing-0}
apiVersion: v1
kind: Service
metadata:
  name: ticketing
  labels: {app: ticketing}
spec:
  selector: {app: ticketing, statefulset.kubernetes.io/pod-name: ticketing-0}
  ports:
    - {name: client, port: 5225}
---
apiVersion: v1
kind: Service
metadata:
  name: ticketing-http # answers once settings.yaml is applied
  labels: {app: ticketing}
spec:
  selector: {app: ticketing, statefulset.kubernetes.io/pod-name: ticketing-0}
  ports:
    - {name: http, port: 5270, appProtocol: tcp} # by its name, Istio would read TLS as plain HTTP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ticketing
  labels: {app: ticketing}
spec:
  serviceName: ticketing
  replicas: 1 # more would be servers that know nothing of each other, so the Services select only the first
  selector:
    matchLabels: {app: ticketing}
  template:
    metadata:
      labels: {app: ticketing}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30 # longer than DRAIN_TIMEOUT, 10s, and the time to write the held locks
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: ticketing
          image: ticketing:latest # set a fixed version, and your registry if you pushed it to one
          envFrom:
            - configMapRef: {name: ticketing-settings, optional: true} # settings.yaml
          env:
            - {name: LISTEN_ADDR, value: "0.0.0.0:5225"}
            - {name: ADMIN_ADDR, value: "0.0.0.0:5280"}
            - {name: MAX_HOLD, value: 24h}
            - {name: AUTH_SECRET_FILE, value: /secrets/secrets}
            - {name: STATE_DIR, value: /data/state} # a restart keeps all locks
            - {name: MAX_KEYS, value: "524288"} # what fits the memory limit: docs/operating/capacity.md
            - {name: GOMEMLIMIT, value: 1800MiB} # nine tenths of the limit
          ports:
            - {name: client, containerPort: 5225}
            - {name: http, containerPort: 5270}
            - {name: admin, containerPort: 5280}
          startupProbe: # the admin port opens only after the locks are restored
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 1
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
          resources:
            requests: {cpu: 250m, memory: 128Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: server-certs, mountPath: /server-certs, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: ticketing, defaultMode: 0440}
        - name: server-certs
          secret: {secretName: ticketing-server-certs, defaultMode: 0440, optional: true}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
# Admit the pods of your monitoring to 5280, where they need the read token to see key names.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ticketing
spec:
  podSelector:
    matchLabels: {app: ticketing}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: client}
        - {port: http}
