# Adds TLS for clients and the HTTP API to compose.yaml, whose header says how to use it.
# It is a separate file because nodes with TLS refuse clients that connect without it.
#
# The HTTP API of n1, n2 and n3 is at https://localhost:5271, 5272 and 5273. Any node answers.

x-tls: &tls
  TLS_CERT_FILE: /config/server.crt
  TLS_KEY_FILE: /config/server.key
  HTTP_ADDR: 0.0.0.0:5270
  TICKETING_TLS_CA: /config/clients-ca.crt # for client commands in the container

services:
  n1:
    environment: *tls
    ports: ["127.0.0.1:5271:5270"]
  n2:
    environment: *tls
    ports: ["127.0.0.1:5272:5270"]
  n3:
    environment: *tls
    ports: ["127.0.0.1:5273:5270"]
