# Hundreds of members in virtual time, for `run` here and for the unit tests of node/net/gossip.
add_library(gossip-world STATIC gossip_world.c)
target_link_libraries(gossip-world PUBLIC node-gossip)
add_executable(gossip_sim gossip_sim.c)
target_link_libraries(gossip_sim PRIVATE gossip-world)
set_target_properties(gossip_sim PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR})

tenure_case(restart LABELS pure SHORT 1 LONG 200 TIMEOUT 1200)
tenure_case(mass_restart LABELS pure SHORT 1 LONG 1000 TIMEOUT 1200)
tenure_case(deaths LABELS pure SHORT 1 LONG 20 TIMEOUT 1200)
tenure_case(lossy LABELS pure SHORT 5 LONG 50 TIMEOUT 1200)
tenure_case(sick LABELS pure SHORT 5 LONG 200 TIMEOUT 480)
tenure_case(small LABELS pure SHORT 3 LONG 200 TIMEOUT 480)
tenure_case(outage LABELS pure SHORT 50 LONG 5000 TIMEOUT 480)
