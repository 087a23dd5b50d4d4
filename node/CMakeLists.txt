# `node-core` decides: everything of a node but its input and output. The simulator links it without
# sockets or a loop.
tenure_library(node-core SOURCES
    agreement.c
    dispatch.c
    dispatch_agreement.c
    dispatch_feed.c
    dispatch_health.c
    dispatch_members.c
    dispatch_orders.c
    dispatch_reads.c
    dispatch_watch.c
    dispatch_writes.c
    forwarder.c
    health.c
    holds.c
    leadership.c
    peer_frame.c
    read_answer.c
    reads.c
    request.c
    router.c
    router_jobs.c
    router_waits.c
    waiters.c
    watchers.c
    window.c
    LIBS raft-side fsm tenure-protocol node-members
)

# Gossip decides likewise.
tenure_library(node-gossip SOURCES
    gossip/packet.c
    gossip/seal.c
    gossip/swim.c
    gossip/swim_isolation.c
    gossip/swim_members.c
    LIBS fsm-base PkgConfig::SODIUM
)

# Gossip and the configuration of the log, seen together, and who should have which role.
tenure_library(node-members SOURCES
    lag.c
    members.c
    namesakes.c
    orders.c
    roles.c
    twin.c
    LIBS node-gossip
)

# Who belongs to a cluster, and TLS over any stream.
tenure_library(node-tls SOURCES
    tls/certificate.c
    tls/join_token.c
    tls/key_screen.c
    tls/self_test.c
    tls/session.c
    LIBS fsm-base PkgConfig::OPENSSL
)

# What a node holds for its cluster: certificates and the keys of gossip.
tenure_library(node-credentials SOURCES
    common_time.c
    credentials.c
    LIBS node-gossip node-tls
)

# The server: `node-side` is everything but main, so that tests and the embedding library can link
# it; `tenured` is a thin main around it.
tenure_library(node-side SOURCES
    address.c
    api.c
    api_peer.c
    api_socket.c
    channel.c
    config.c
    config_scan.c
    config_text.c
    config_value.c
    conn.c
    descriptors.c
    endpoint.c
    fields.c
    findings.c
    gossip/gossip.c
    knock.c
    left_behind.c
    link.c
    link_connect.c
    link_frame.c
    link_greet.c
    link_io.c
    link_peers.c
    link_twin.c
    log.c
    loop.c
    node.c
    node_again.c
    node_cluster.c
    node_generation.c
    node_gossip.c
    node_join.c
    node_membership.c
    node_names.c
    node_report.c
    node_report_members.c
    node_rotation.c
    node_snapshot.c
    node_trust.c
    node_twin.c
    node_warnings.c
    offline.c
    options.c
    own_files.c
    peers.c
    preflight.c
    process.c
    request_rules.c
    resolver.c
    service.c
    service_call.c
    service_task.c
    service_watch.c
    shared_owners.c
    small_file.c
    token_floor.c
    LIBS node-core node-credentials node-gossip node-members PkgConfig::UV PkgConfig::LIBCONFIG
)

# A node inside another process: `node-embedded` is what tests link, `libtenure-node` the same code
# for users.
tenure_library(node-embedded SOURCES
    direct.c
    host_exit.c
    tenure_node.c
    LIBS node-side tenure-client
)

tenure_program(tenured SOURCES
    main.c
    LIBS node-side
)

# --- libtenure-node: with the whole client, everything of ours and libraft inside, and nothing but
# tenure_* to be seen. Shared only: a static one would hand its users libraft's archive. It is never
# unloaded: exit() calls it.
add_library(tenure-node SHARED direct.c host_exit.c program_data.c tenure_node.c)
target_link_libraries(tenure-node PRIVATE
    $<LINK_LIBRARY:WHOLE_ARCHIVE,tenure-client,tenure-derive> node-side)
set(map ${PROJECT_SOURCE_DIR}/client/libtenure.map)
target_link_options(tenure-node PRIVATE
    -Wl,--wrap=stderr,--wrap=__progname -Wl,-z,nodelete -Wl,--version-script=${map})
if(NOT CMAKE_C_FLAGS MATCHES "-fsanitize") # whose symbols come from the program
    target_link_options(tenure-node PRIVATE -Wl,--no-undefined)
endif()
# A minor version may add fields to structures that hosts hand over.
set_target_properties(tenure-node PROPERTIES VERSION ${PROJECT_VERSION}
    SOVERSION ${PROJECT_VERSION_MAJOR}.${PROJECT_VERSION_MINOR} EXPORT_NAME node
    LINK_DEPENDS ${map} LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR})

# Installed as the component libtenure-node, which needs the headers of libtenure.
install(FILES tenure_node.h TYPE INCLUDE COMPONENT libtenure-node)
install(FILES examples/embed.c
    DESTINATION ${CMAKE_INSTALL_DOCDIR}/examples COMPONENT libtenure-node)
install(FILES ${PROJECT_SOURCE_DIR}/client/man/libtenure-node.3
    DESTINATION ${CMAKE_INSTALL_MANDIR}/man3 COMPONENT libtenure-node)
configure_file(tenure-node.pc.in tenure-node.pc @ONLY)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/tenure-node.pc
    DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig COMPONENT libtenure-node)
set(package_folder ${CMAKE_INSTALL_LIBDIR}/cmake/tenure-node)
install(TARGETS tenure-node EXPORT tenure-node COMPONENT libtenure-node
    INCLUDES DESTINATION ${CMAKE_INSTALL_INCLUDEDIR})
install(EXPORT tenure-node NAMESPACE tenure:: FILE tenure-node-targets.cmake
    DESTINATION ${package_folder} COMPONENT libtenure-node)
write_basic_package_version_file(tenure-node-config-version.cmake COMPATIBILITY SameMinorVersion)
install(FILES tenure-node-config.cmake
    ${CMAKE_CURRENT_BINARY_DIR}/tenure-node-config-version.cmake
    DESTINATION ${package_folder} COMPONENT libtenure-node)

# What a node says of itself, and the date before which no wall clock can be right (it feeds the
# token counter of a new cluster). SOURCE_DATE_EPOCH makes it
# reproducible; whole days, so that configuring anew compiles nothing anew.
string(TIMESTAMP build_unix_s "%s" UTC)
math(EXPR build_unix_s "${build_unix_s} / 86400 * 86400")
set_property(SOURCE main.c node.c node_gossip.c node_report.c APPEND PROPERTY COMPILE_DEFINITIONS
    TENURE_VERSION="${PROJECT_VERSION}")
set_property(SOURCE token_floor.c APPEND PROPERTY COMPILE_DEFINITIONS
    TENURE_BUILD_UNIX_S=${build_unix_s}u)
