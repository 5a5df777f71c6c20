# Turns on TLS for clients and the HTTP API, in single.yaml and cluster.yaml. It needs the secret
# ticketing-server-certs: docs/operating/kubernetes.md. It is a separate file because a server with
# TLS refuses clients that connect without it.
#
# Add further settings here. Pods read them when they start; the manifest's own settings take precedence.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ticketing-settings
  labels: {app: ticketing}
data:
  TLS_CERT_FILE: /server-certs/ticketing-server.crt
  TLS_KEY_FILE: /server-certs/ticketing-server.key
  HTTP_ADDR: 0.0.0.0:5270
