# What the chaos test changes of docker-compose.yml: a disk of its own for each node, so that it can
# be full, broken or without power; sockets that the load beside it reaches; a wall clock that jumps;
# snapshots so often that faults meet them; and a network with addresses that the test chooses and
# changes.
x-node: &node
  environment: {LD_PRELOAD: /run/tenure/wall_clock.so, WALL_SHIFT: /run/tenure/wall_shift}

services:
  tenure-1:
    <<: *node
    command: [--name=tenure-1, "--advertise=tenure-1:7420", --snapshot-entries=300, --reserve=4MiB]
    networks: {links: {ipv4_address: "${CHAOS_ADDRESS_1}"}}
  tenure-2:
    <<: *node
    command: [--name=tenure-2, "--advertise=tenure-2:7420", --snapshot-entries=300, --reserve=4MiB]
    networks: {links: {ipv4_address: "${CHAOS_ADDRESS_2}"}}
  tenure-3:
    <<: *node
    command: [--name=tenure-3, "--advertise=tenure-3:7420", --snapshot-entries=300, --reserve=4MiB]
    networks: {links: {ipv4_address: "${CHAOS_ADDRESS_3}"}}

networks:
  links:
    ipam: {config: [{subnet: "${CHAOS_NETWORK}.0/24"}]}

volumes:
  data-1: {driver_opts: {type: ext4, device: "${CHAOS_DISK_1}", o: errors=remount-ro}}
  data-2: {driver_opts: {type: ext4, device: "${CHAOS_DISK_2}", o: errors=remount-ro}}
  data-3: {driver_opts: {type: ext4, device: "${CHAOS_DISK_3}", o: errors=remount-ro}}
  run-1: {driver_opts: {type: none, device: "${CHAOS_FOLDER}/run-1", o: bind}}
  run-2: {driver_opts: {type: none, device: "${CHAOS_FOLDER}/run-2", o: bind}}
  run-3: {driver_opts: {type: none, device: "${CHAOS_FOLDER}/run-3", o: bind}}
