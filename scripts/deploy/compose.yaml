# Three nodes and a receiver, to try xcron: without TLS and tokens, and published on loopback only.
#   export CLUSTER_SECRET=$(head -c 32 /dev/urandom | base64)
#   docker compose up --build -d && docker compose exec node1 xcron cluster init
#   docker compose exec node1 xcron task create --after 5s --to http://receiver:9000/ && docker compose logs -f receiver
name: xcron

x-image: &image
  build:
    context: ../..
    dockerfile: scripts/deploy/Dockerfile

x-node: &node
  <<: *image
  restart: unless-stopped
  stop_grace_period: 660s
  secrets: [cluster]
  ulimits:
    nofile: 65536
  environment:
    XCRON_ALLOW_REMOTE: "true"
    XCRON_FOUND: never
    XCRON_IDLE_WHEN_DRAINED: "true"
    XCRON_JOIN: node1:8100,node2:8100,node3:8100
    XCRON_PEER_LISTEN: 0.0.0.0:8100
    XCRON_PUBLIC_URL: http://node1:8000,http://node2:8000,http://node3:8000
    XCRON_SECRET_FILE: /run/secrets/cluster

services:
  node1:
    <<: *node
    command: serve --name node1 --peer-advertise node1:8100
    ports: ["127.0.0.1:8001:8000"]
    volumes: ["node1:/var/lib/xcron"]
  node2:
    <<: *node
    command: serve --name node2 --peer-advertise node2:8100
    ports: ["127.0.0.1:8002:8000"]
    volumes: ["node2:/var/lib/xcron"]
  node3:
    <<: *node
    command: serve --name node3 --peer-advertise node3:8100
    ports: ["127.0.0.1:8003:8000"]
    volumes: ["node3:/var/lib/xcron"]
  receiver:
    <<: *image
    command: listen 0.0.0.0:9000
    healthcheck:
      disable: true

secrets:
  cluster:
    environment: CLUSTER_SECRET

volumes:
  node1:
  node2:
  node3:
