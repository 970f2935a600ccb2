# Three nodes of Ringmaster on one machine, to try it: docker compose up --wait
#
#   docker compose exec node-1 ringmaster        the console
#   ringmaster                                   the same on this machine, at the ports 8081 to 8083
#   curl http://localhost:8081/api/v1/status     also at 8082 and 8083
#
# There is neither TLS nor authentication, so only this machine can connect.
name: ringmaster

x-node: &node
  image: ringmaster:0.11.0
  # A new cluster is founded only when all seeds answer; a node skips its own name.
  # Compose restarts after every error, so a node that has left the cluster waits instead of exiting.
  command: [--bind=0.0.0.0, --data-dir=/var/lib/ringd, --wait-after-leave, "--seed-nodes=node-1:8081,node-2:8081,node-3:8081"]
  # Healthy once the cluster has formed, and for as long as the node reaches a quorum.
  healthcheck: {test: [CMD, ringd, --ready], interval: 2s, start_period: 3m}
  restart: on-failure
  stop_grace_period: 30s
  read_only: true
  # For the temporary files of `ringmaster import`, `revert` and `sync`.
  tmpfs: ["/tmp:mode=1777"]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

services:
  node-1:
    <<: *node
    environment: {RINGD_NODE_ID: node-1, RINGD_ADVERTISE: "node-1:8081"}
    ports: ["127.0.0.1:8081:8081"]
    volumes: ["node-1:/var/lib/ringd"]
  node-2:
    <<: *node
    environment: {RINGD_NODE_ID: node-2, RINGD_ADVERTISE: "node-2:8081"}
    ports: ["127.0.0.1:8082:8081"]
    volumes: ["node-2:/var/lib/ringd"]
  node-3:
    <<: *node
    environment: {RINGD_NODE_ID: node-3, RINGD_ADVERTISE: "node-3:8081"}
    ports: ["127.0.0.1:8083:8081"]
    volumes: ["node-3:/var/lib/ringd"]

volumes:
  node-1:
  node-2:
  node-3:
