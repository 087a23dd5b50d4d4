# Benchmark programs; tests/bench/run runs them. Not a test.
add_executable(bench_load load.c)
target_link_libraries(bench_load PRIVATE tenure-protocol fsm-base m PkgConfig::OPENSSL)
add_executable(bench_sync sync.c)
add_executable(bench_fsm bench_fsm.c)
target_link_libraries(bench_fsm PRIVATE fsm tenure-protocol raft-side)
add_executable(bench_keeper keeper.c)
target_link_libraries(bench_keeper PRIVATE tenure-client)
add_executable(bench_queue queue.c)
target_link_libraries(bench_queue PRIVATE tenure-client)
add_executable(bench_clients clients.c)
target_link_libraries(bench_clients PRIVATE tenure-client)
set_target_properties(bench_load bench_sync bench_fsm bench_keeper bench_queue bench_clients
    PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR})
