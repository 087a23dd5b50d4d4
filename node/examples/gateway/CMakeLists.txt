# Builds the gateway against an installed Tenure: cmake -S . -B build && cmake --build build
cmake_minimum_required(VERSION 3.13)
project(gateway C)

find_package(tenure-node REQUIRED)
find_package(Threads REQUIRED)

add_executable(gateway
    error.c
    leases.c
    leave.c
    main.c
    message.c
    reaper.c
    sandbox.c
    sandbox_process.c
    stopper.c
    turns.c
)
target_compile_features(gateway PRIVATE c_std_11)
target_link_libraries(gateway PRIVATE tenure::node Threads::Threads)
