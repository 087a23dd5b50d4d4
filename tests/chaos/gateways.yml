# What a cluster of gateways changes further: each node is inside node/examples/gateway, and all
# see the same sandboxes. Names are their own, so that it may run beside docker-compose.yml.
services:
  tenure-1: &gateway
    container_name: tenure-gateway-1
    image: tenure-gateway
    entrypoint:
      - dash
      - /usr/local/bin/supervise
      - "300" # IDLE_MS of ledger.py
      - --listen=0.0.0.0:7420
      - --bootstrap-expect=3
      - --join=tenure-1:7420,tenure-2:7420,tenure-3:7420
      - --bootstrap-secret-file=/run/tenure-join/secret
      - --api=0.0.0.0:7422
    volumes: ["${CHAOS_FOLDER}/sandboxes:/sandboxes"]
  tenure-2:
    <<: *gateway
    container_name: tenure-gateway-2
  tenure-3:
    <<: *gateway
    container_name: tenure-gateway-3
  tenure-init:
    container_name: tenure-gateway-init
