# Rebuilds a cluster that has lost its quorum for good, from the volume of one stopped node.
# Follow "Recover from a lost quorum" in docs/operating/kubernetes.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: ticketing-recover
spec:
  backoffLimit: 0 # read the log before you run it again
  template:
    metadata:
      labels: {app: ticketing-recover}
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
        - name: recover
          image: ticketing:latest # as in cluster.yaml
          args: [cluster, recover] # add flags such as --pause=10m here
          env: # as in cluster.yaml
            - {name: CLUSTER_DATA_DIR, value: /data/node}
            - {name: MAX_HOLD, value: 24h}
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
          persistentVolumeClaim: {claimName: data-ticketing-0} # the surviving volume
