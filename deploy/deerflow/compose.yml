# Tenure for a DeerFlow that its own scripts/deploy.sh runs: an overlay for our docker-compose.yml,
# not for theirs. README.md has the steps. That script runs one gateway; three or more can
# each run a replica instead, as docs/deerflow.md shows.
#
# That script takes no further file and removes orphans, and its `down` removes its network. So the
# nodes are a project of their own, and share only a folder with it: DEER_FLOW_HOME, which the
# gateway mounts at /app/backend/.deer-flow. An ephemeral node puts two sockets there:
#
#   unix:///app/backend/.deer-flow/tenure/redis.sock         for DeerFlow's own Redis store
#   tenure+unix:///app/backend/.deer-flow/tenure/api.sock    for the plugin
#
# Only user 1000 and root, as which the gateway runs, can connect to them.
x-container: &container
  image: tenure
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-sockets: &sockets "${DEER_FLOW_HOME:?set it to the folder backend/.deer-flow of DeerFlow}/tenure:/run/tenure"

services:
  tenure-deerflow:
    <<: *container
    container_name: tenure-deerflow
    command:
      - --ephemeral
      - --name=tenure-deerflow
      - --advertise=tenure-deerflow:7420
      - --join=tenure-1:7420,tenure-2:7420,tenure-3:7420
      - --join-file=/run/tenure-join/token
      - --redis=/run/tenure/redis.sock
      - --http=[::]:7421
    init: true
    restart: unless-stopped
    logging: {driver: json-file, options: {max-size: "5m", max-file: "2"}}
    volumes: [*sockets, "deerflow-token:/run/tenure-join:ro"]
    depends_on:
      tenure-deerflow-folder: {condition: service_completed_successfully}
      tenure-deerflow-token: {condition: service_completed_successfully}

  # Gives the sockets' folder to the node's user, and ends.
  tenure-deerflow-folder:
    <<: *container
    user: "0:0"
    cap_add: [CHOWN]
    entrypoint: [chown, "1000:1000", /run/tenure]
    network_mode: none
    healthcheck: {disable: true}
    volumes: [*sockets]
    depends_on: {tenure-init: {condition: service_completed_successfully}}

  # Asks a voter for the token unless there is one, and ends.
  tenure-deerflow-token:
    <<: *container
    working_dir: /run/tenure-join
    entrypoint:
      - sh
      - -ec
      - test -s token || { umask 077; tenure cluster invite --ephemeral > new; sync new; mv new token; }
    network_mode: none
    healthcheck: {disable: true}
    volumes: ["run-1:/run/tenure:ro", "deerflow-token:/run/tenure-join"]
    depends_on: {tenure-1: {condition: service_healthy}}

volumes:
  deerflow-token: {}
