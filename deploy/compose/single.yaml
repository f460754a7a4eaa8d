# A single node for development, without TLS or authentication. It is reachable only from
# this machine.
#
#   docker compose -f deploy/compose/single.yaml up --wait
#   annals stream append orders-1 --type OrderPlaced --data '{"total": 42}'
#   psql postgresql://annals@127.0.0.1:5433/annals -c 'SELECT * FROM events'
name: annals-single
services:
  annals:
    image: annals/annals:0.3.0
    # The image is loaded from a file: see docs/guides/install.md.
    pull_policy: never
    command: [serve]
    environment:
      ANNALS_LISTEN: 0.0.0.0:2113
      # The advertised address, to which clients outside the container connect.
      ANNALS_NODE_ADDRESS: 127.0.0.1:2113
      ANNALS_BOOTSTRAP: 127.0.0.1:2113
      ANNALS_INSECURE: "true"
      ANNALS_SQL_ADDRESS: 127.0.0.1:5433
    ports: ["127.0.0.1:2113:2113", "127.0.0.1:5433:5433"]
    volumes: ["data:/var/lib/annals"]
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
  sql:
    image: annals/annals:0.3.0
    pull_policy: never
    entrypoint: [/usr/local/bin/annals-sql]
    environment:
      ANNALS_SQL_SERVER: kurrentdb://127.0.0.1:2113?tls=false
      ANNALS_SQL_LISTEN: 0.0.0.0:5433
    # One network for both, so that the address of SQL is the same for the node and for `annals sql`.
    network_mode: service:annals
    depends_on:
      annals: { condition: service_started, restart: true }
    restart: unless-stopped
    user: "65532:65532"
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
volumes:
  data: {}
