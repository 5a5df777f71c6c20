# A cluster of three nodes. docs/operating/kubernetes.md says how to install it.
# Apply later changes with rollout.sh, which keeps the quorum.
#
# Clients connect to all three: ticketing-0.ticketing-nodes.NAMESPACE.svc:5225 and so on.
apiVersion: v1
kind: Service
metadata:
  name: ticketing-nodes
  labels: {app: ticketing}
spec:
  clusterIP: None # a name for each node
  publishNotReadyAddresses: true # nodes need each other's names to become ready
  selector: {app: ticketing}
  ports:
    - {name: client, port: 5225}
    - {name: nodes, port: 5290}
---
apiVersion: v1
kind: Service
metadata:
  name: ticketing-http # answers once settings.yaml is applied
  labels: {app: ticketing}
spec:
  selector: {app: ticketing}
  ports:
    - {name: http, port: 5270, appProtocol: tcp} # by its name, Istio would read TLS as plain HTTP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ticketing
spec:
  maxUnavailable: 1 # two nodes are a majority
  selector:
    matchLabels: {app: ticketing}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ticketing
  labels: {app: ticketing}
spec:
  serviceName: ticketing-nodes
  replicas: 3 # to change it, follow docs/operating/members.md
  podManagementPolicy: Parallel # a node is ready only when there is a majority
  selector:
    matchLabels: {app: ticketing}
  template:
    metadata:
      labels: {app: ticketing}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30 # longer than DRAIN_TIMEOUT, 10s
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity: # the loss of a machine must not be the loss of two nodes
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: ticketing}
      containers:
        - name: ticketing
          image: ticketing:latest # set a fixed version, and your registry if you pushed it to one
          envFrom:
            - configMapRef: {name: ticketing-settings, optional: true} # settings.yaml
          env:
            - name: CLUSTER_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: LISTEN_ADDR, value: "0.0.0.0:5225"}
            - {name: ADMIN_ADDR, value: "0.0.0.0:5280"}
            - {name: MAX_HOLD, value: 24h}
            - {name: AUTH_SECRET_FILE, value: /secrets/secrets}
            - name: CLUSTER_PEERS
              value: ticketing-0=ticketing-0.ticketing-nodes:5290,ticketing-1=ticketing-1.ticketing-nodes:5290,ticketing-2=ticketing-2.ticketing-nodes:5290
            - {name: CLUSTER_LISTEN, value: "0.0.0.0:5290"}
            - {name: CLUSTER_ADVERTISE_CLIENT, value: "$(CLUSTER_NODE_ID).ticketing-nodes.$(POD_NAMESPACE).svc:5225"}
            - {name: CLUSTER_DATA_DIR, value: /data/node}
            - {name: STATE_DIR, value: /data/state} # of single.yaml, for `cluster import`
            - {name: CLUSTER_TLS_CERT_FILE, value: /certs/$(CLUSTER_NODE_ID).crt}
            - {name: CLUSTER_TLS_KEY_FILE, value: /certs/$(CLUSTER_NODE_ID).key}
            - {name: CLUSTER_TLS_CA_FILE, value: /certs/nodes-ca.crt}
            - {name: GOMEMLIMIT, value: 900MiB} # nine tenths of the limit
          ports:
            - {name: client, containerPort: 5225}
            - {name: http, containerPort: 5270}
            - {name: admin, containerPort: 5280}
            - {name: nodes, containerPort: 5290}
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
          resources:
            requests: {cpu: 500m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: server-certs, mountPath: /server-certs, readOnly: true}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: ticketing, defaultMode: 0440}
        - name: server-certs
          secret: {secretName: ticketing-server-certs, defaultMode: 0440, optional: true}
        - name: certs
          secret: {secretName: ticketing-certs, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 2Gi}
---
# Clients reach 5225 and 5270, the nodes reach each other, and nothing else gets in. Admit the pods
# of your monitoring to 5280, where they need the read token to see key names. If you restrict
# 5225, admit the nodes too: they dial it to notice a dead leader.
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
    - ports:
        - {port: nodes}
      from:
        - podSelector:
            matchLabels: {app: ticketing}
        - podSelector: # recover.yaml checks that no node is running
            matchLabels: {app: ticketing-recover}
