# A three-node demo cluster on one machine, without TLS. Do not use it for important data:
# the nodes share a disk and do not authenticate clients.
#
#   docker compose -f deploy/compose/cluster.yaml up --wait
#   annals cluster show --server 'kurrentdb://172.30.113.11:2113,172.30.113.12:2113,172.30.113.13:2113?tls=false'
#   psql postgresql://annals@172.30.113.20:5433/annals
#
# Applications add the keepalive options to that string: see docs/guides/clients.md.
#
# Clients connect to each node's advertised address. The addresses are therefore fixed,
# and reachable from the host (on Linux) and from other containers in the network.
name: annals-cluster

x-node: &node
  image: annals/annals:0.3.0
  # The image is loaded from a file: see docs/guides/install.md.
  pull_policy: never
  command: [serve]
  healthcheck:
    test: [CMD, /usr/local/bin/annals, node, check, --local]
    interval: 5s
    timeout: 5s
    start_period: 60s
  restart: unless-stopped
  # Time for a graceful shutdown: see shutdown_timeout_ms.
  stop_grace_period: 30s
  user: "65532:65532"
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-options: &options
  ANNALS_LISTEN: 0.0.0.0:2113
  ANNALS_INSECURE: "true"
  # Three empty nodes that discover each other at these addresses bootstrap a cluster. A
  # node that has lost its volume finds the other two, and never bootstraps a second one.
  ANNALS_JOIN: 172.30.113.11:2113,172.30.113.12:2113,172.30.113.13:2113
  ANNALS_BOOTSTRAP_EXPECT: "3"
  ANNALS_SQL_ADDRESS: 172.30.113.20:5433

services:
  node1:
    <<: *node
    environment:
      <<: *options
      ANNALS_NODE_NAME: node1
      ANNALS_NODE_ADDRESS: 172.30.113.11:2113
    networks: { annals: { ipv4_address: 172.30.113.11 } }
    volumes: ["node1:/var/lib/annals"]
  node2:
    <<: *node
    environment:
      <<: *options
      ANNALS_NODE_NAME: node2
      ANNALS_NODE_ADDRESS: 172.30.113.12:2113
    networks: { annals: { ipv4_address: 172.30.113.12 } }
    volumes: ["node2:/var/lib/annals"]
  node3:
    <<: *node
    environment:
      <<: *options
      ANNALS_NODE_NAME: node3
      ANNALS_NODE_ADDRESS: 172.30.113.13:2113
    networks: { annals: { ipv4_address: 172.30.113.13 } }
    volumes: ["node3:/var/lib/annals"]
  sql:
    image: annals/annals:0.3.0
    pull_policy: never
    entrypoint: [/usr/local/bin/annals-sql]
    environment:
      ANNALS_SQL_SERVER: kurrentdb://172.30.113.11:2113,172.30.113.12:2113,172.30.113.13:2113?tls=false
      ANNALS_SQL_LISTEN: 0.0.0.0:5433
    networks: { annals: { ipv4_address: 172.30.113.20 } }
    restart: unless-stopped
    user: "65532:65532"
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

networks:
  annals:
    ipam:
      config: [{ subnet: 172.30.113.0/24 }]

volumes:
  node1: {}
  node2: {}
  node3: {}
