# The gateway of the chaos test. It finds the headers as if they were installed, behind the
# system's, but is linked statically: only so can the recorder see the keeper's pipelined calls.
add_executable(chaos_gateway gateway.c recorder.c)
target_link_libraries(chaos_gateway PRIVATE node-embedded Threads::Threads)
foreach(function tenure_take tenure_claim tenure_renew tenure_heartbeat tenure_release pipeline_run)
    target_link_options(chaos_gateway PRIVATE -Wl,--wrap=${function})
endforeach()
target_compile_options(chaos_gateway PRIVATE
    "SHELL:-idirafter \"${PROJECT_SOURCE_DIR}/client\""
    "SHELL:-idirafter \"${PROJECT_SOURCE_DIR}/node\"")
set_target_properties(chaos_gateway PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR})
