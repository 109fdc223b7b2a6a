# A replication group of three nodes on one host. Clients of 127.0.0.1:6380 stay connected through a failover.
# HAProxy also publishes the primary, at 127.0.0.1:6379. See docs/guides/containers.md.
name: almandine

x-almandine: &almandine
  build: {context: .., dockerfile: deploy/Containerfile}
  read_only: true
  cap_drop: [ALL]

x-node: &node
  <<: *almandine
  environment: &environment
    ALMANDINE_REPLICATION_GROUP: mymaster
    ALMANDINE_CLUSTER_SEEDS: node-1:6379 node-2:6379 node-3:6379
    ALMANDINE_SENTINEL_PORT: "26379"
    ALMANDINE_ENDPOINT_PORT: "6380"
    ALMANDINE_HTTP_PORT: "9121"
    ALMANDINE_HTTP_BIND: "*"
    ALMANDINE_CLUSTER_SECRET: ${CLUSTER_SECRET:?set it in deploy/.env}
    ALMANDINE_REQUIREPASS: ${PASSWORD:?set it in deploy/.env}
    ALMANDINE_MASTERAUTH: ${PASSWORD}
    REDISCLI_AUTH: ${PASSWORD}
  # Fails only if a restart of this node would help: not while it loads, syncs or lacks a quorum.
  healthcheck:
    test: [CMD, /usr/local/bin/almandine, probe, --http, "http://127.0.0.1:9121/healthz"]
    interval: 5s
    start_period: 5m
  restart: unless-stopped
  stop_grace_period: 1m

services:
  node-1:
    <<: *node
    volumes: ["node-1:/data"]
    ports: ["127.0.0.1:9121:9121"]
  node-2:
    <<: *node
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    volumes: ["node-3:/data"]
  # A witness holds no data and is never the primary, so its clients outlast the failure of any other node.
  endpoint:
    <<: *node
    environment: {<<: *environment, ALMANDINE_WITNESS: "yes"}
    volumes: ["endpoint:/data"]
    ports: ["127.0.0.1:6380:6380"]
  primary:
    image: docker.io/library/haproxy:lts
    configs:
      - {source: haproxy, target: /usr/local/etc/haproxy/haproxy.cfg}
    ports: ["127.0.0.1:6379:6379"]
    depends_on: [node-1, node-2, node-3]
    cap_drop: [ALL]
    restart: unless-stopped
  # Exits once both published ports accept writes. Nothing that serves clients waits for it.
  writable:
    <<: *almandine
    command: [probe, --wait, "3600", --node, "endpoint:6380,primary:6379"]
    environment:
      REDISCLI_AUTH: ${PASSWORD}
    depends_on: [endpoint, primary]
  # Never runs. `up --wait` waits for a service to exit only if another one depends on that.
  after-writable:
    <<: *almandine
    deploy: {replicas: 0}
    depends_on:
      writable: {condition: service_completed_successfully}

volumes:
  node-1:
  node-2:
  node-3:
  endpoint:

configs:
  haproxy:
    content: |
      global
        maxconn 4000
      defaults
        mode tcp
        timeout connect 1s
        timeout check 500ms
        timeout client 24d
        timeout server 24d
      # The container engine's DNS server does not cache the addresses of containers.
      resolvers containers
        parse-resolv-conf
        timeout resolve 500ms
      listen primary
        bind :6379
        option httpchk GET /primary
        # One failed check may be a lost packet, so a second one follows at once.
        default-server check port 9121 inter 250ms fastinter 20ms fall 2 rise 1 on-marked-down shutdown-sessions
        default-server resolvers containers resolve-prefer ipv4 init-addr none
        server node-1 node-1:6379
        server node-2 node-2:6379
        server node-3 node-3:6379
