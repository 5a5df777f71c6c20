# Turns the state of a stopped single server into the first node of a cluster.
# Follow "From one server to a cluster" in docs/operating/kubernetes.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: ticketing-import
spec:
  backoffLimit: 0 # read the log before you run it again
  template:
    metadata:
      labels: {app: ticketing-import}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: import
          image: ticketing:latest # as in cluster.yaml
          args: [cluster, import]
          env: # as in cluster.yaml
            - {name: STATE_DIR, value: /data/state}
            - {name: CLUSTER_DATA_DIR, value: /data/node}
            - {name: CLUSTER_NODE_ID, value: ticketing-0}
            - name: CLUSTER_PEERS
              value: ticketing-0=ticketing-0.ticketing-nodes:5290,ticketing-1=ticketing-1.ticketing-nodes:5290,ticketing-2=ticketing-2.ticketing-nodes:5290
          resources:
            requests: {cpu: 250m, memory: 128Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-ticketing-0}
