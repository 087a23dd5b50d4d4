# Hundreds of members in virtual time, for `run` here and for the unit tests of node/net/gossip.
add_library(gossip-world STATIC gossip_world.c)
target_link_libraries(gossip-world PUBLIC node-gossip)
add_executable(gossip_sim gossip_sim.c)
target_link_libraries(gossip_sim PRIVATE gossip-world)
set_target_properties(gossip_sim PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR})
