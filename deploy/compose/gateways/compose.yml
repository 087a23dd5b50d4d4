# Three Python gateways that replicate the lease table among themselves, with no other server.
# docs/gateways.md explains this layout. Copy this directory, put the wheels `tenure` and
# `tenure_bin` of a release into it, and run there (with Compose 1.29, write `docker-compose`):
#
#   docker compose run --rm --entrypoint tenure gateway-1 cluster secret /etc/tenure/secret
#   docker compose up -d
#   curl http://127.0.0.1:8001/alice/chat    # creates a sandbox
#   curl http://127.0.0.1:8002/alice/chat    # the same sandbox, through another gateway
#   docker compose down                      # stops the sandboxes; -v also deletes the cluster
#
# For a fourth gateway, copy a service and give it its own name, port and data volume. Leave --join
# as it is. The volumes `secret` and `data-*` hold the cluster's keys: never give them to a sandbox.
x-gateway: &gateway
  build: .
  entrypoint:
    - tenure
    - run
    - --bootstrap-expect=3
    - --join=gateway-1:7420,gateway-2:7420,gateway-3:7420
    - --bootstrap-secret-file=/etc/tenure/secret
  restart: unless-stopped
  # A gateway finishes its requests and stops its sandboxes. Its node then stays while the other
  # gateways do the same, since they need a quorum. The default of 10 s could cut that short.
  stop_grace_period: 30s
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  gateway-1:
    <<: *gateway
    command: --name=gateway-1 --advertise=gateway-1:7420 -- python3 app.py
    ports: ["127.0.0.1:${GATEWAY_1_PORT:-8001}:8000"]
    volumes: ["data-1:/var/lib/tenure", "secret:/etc/tenure", "sandboxes:/sandboxes"]

  gateway-2:
    <<: *gateway
    command: --name=gateway-2 --advertise=gateway-2:7420 -- python3 app.py
    ports: ["127.0.0.1:${GATEWAY_2_PORT:-8002}:8000"]
    volumes: ["data-2:/var/lib/tenure", "secret:/etc/tenure", "sandboxes:/sandboxes"]

  gateway-3:
    <<: *gateway
    command: --name=gateway-3 --advertise=gateway-3:7420 -- python3 app.py
    ports: ["127.0.0.1:${GATEWAY_3_PORT:-8003}:8000"]
    volumes: ["data-3:/var/lib/tenure", "secret:/etc/tenure", "sandboxes:/sandboxes"]

volumes:
  data-1: {}
  data-2: {}
  data-3: {}
  secret: {}
  sandboxes: {}
