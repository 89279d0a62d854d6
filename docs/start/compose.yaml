# Three Sarsen nodes on one machine. compose.md has the steps.
name: sarsen

x-node: &node
  image: sarsen:0.5.0
  restart: unless-stopped
  # Longer than shutdown_timeout, so that running requests can finish.
  stop_grace_period: 1m
  environment:
    SARSEN_JOIN: a:7421,b:7421,c:7421
    SARSEN_JOIN_TOKEN: ${SARSEN_JOIN_TOKEN:?set it in the file .env}
    SARSEN_DATA_DIR: /var/lib/sarsen
    SARSEN_HTTP_LISTEN: 0.0.0.0:7420
    SARSEN_CLUSTER_LISTEN: 0.0.0.0:7421

services:
  a:
    <<: *node
    command: server --cluster-advertise a:7421
    ports: ["127.0.0.1:7420:7420"]
    volumes: ["data-a:/var/lib/sarsen"]
  b:
    <<: *node
    command: server --cluster-advertise b:7421
    ports: ["127.0.0.1:7430:7420"]
    volumes: ["data-b:/var/lib/sarsen"]
  c:
    <<: *node
    command: server --cluster-advertise c:7421
    ports: ["127.0.0.1:7440:7420"]
    volumes: ["data-c:/var/lib/sarsen"]

volumes:
  data-a:
  data-b:
  data-c:
