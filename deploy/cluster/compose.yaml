# A cluster of three nodes as containers. Each service stands for one host; on
# three hosts, run one service on each, with the hosts' names in place of n1, n2
# and n3 (in CLUSTER_PEERS, CLUSTER_ADVERTISE_CLIENT and the certificates) and
# with the ports 5225 and 5290 published.
#
# Before the first start, in this directory:
#
#   make -C ../.. dist && docker load -i ../../dist/ticketing_*_image.tar
#   docker run --rm -u $(id -u) -v .:/here -w /here ticketing certs n1=n1 n2=n2 n3=n3
#   head -c 32 /dev/urandom | base64 > secrets
#   for n in n1 n2 n3; do mkdir -p $n; cp secrets certs/nodes-ca.crt $n; cp certs/$n.crt $n/node.crt; cp certs/$n.key $n/node.key; done
#   chmod 600 secrets && sudo chown -R 65532 n? && sudo chmod -R go= n?
#
# certs/nodes-ca.key can make certificates for new members: keep it somewhere else.
# To renew a certificate, replace node.crt and node.key in the node's directory, with the same
# owner. Directories are mounted because a mounted file would keep its old content.
# Then:
#
#   docker compose up -d
#   docker compose exec n1 /ticketing cluster status
#   docker compose exec n1 /ticketing lock hello --addr=n1:5225,n2:5225,n3:5225 -- /ticketing version

x-node: &node
  image: ticketing
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 16384
  # Longer than DRAIN_TIMEOUT: a node that leads hands the lead over first.
  stop_grace_period: 30s

x-settings: &settings
  LISTEN_ADDR: 0.0.0.0:5225
  AUTH_SECRET_FILE: /config/secrets
  MAX_HOLD: 24h
  CLUSTER_NAME: example
  CLUSTER_PEERS: n1=n1:5290,n2=n2:5290,n3=n3:5290
  CLUSTER_LISTEN: 0.0.0.0:5290
  CLUSTER_DATA_DIR: /data
  CLUSTER_TLS_CERT_FILE: /config/node.crt
  CLUSTER_TLS_KEY_FILE: /config/node.key
  CLUSTER_TLS_CA_FILE: /config/nodes-ca.crt

services:
  n1:
    <<: *node
    hostname: n1
    environment:
      <<: *settings
      CLUSTER_NODE_ID: n1
      CLUSTER_ADVERTISE_CLIENT: n1:5225
    volumes:
      - data1:/data
      - ./n1:/config:ro
  n2:
    <<: *node
    hostname: n2
    environment:
      <<: *settings
      CLUSTER_NODE_ID: n2
      CLUSTER_ADVERTISE_CLIENT: n2:5225
    volumes:
      - data2:/data
      - ./n2:/config:ro
  n3:
    <<: *node
    hostname: n3
    environment:
      <<: *settings
      CLUSTER_NODE_ID: n3
      CLUSTER_ADVERTISE_CLIENT: n3:5225
    volumes:
      - data3:/data
      - ./n3:/config:ro

volumes:
  data1:
  data2:
  data3:
