# Unit tests of client/: tenure_test(test_MODULE LIBS tenure-client), one line each.
tenure_test(protocol/test_protocol_golden PURE SOURCES protocol/protocol_bed.c samples.c
    LIBS tenure-protocol fsm golden)
tenure_test(protocol/test_protocol_message PURE SOURCES protocol/protocol_bed.c samples.c
    LIBS tenure-protocol fsm)
tenure_test(protocol/test_protocol_values PURE SOURCES protocol/protocol_bed.c
    LIBS tenure-protocol fsm)
tenure_test(protocol/test_protocol_parameters PURE SOURCES protocol/protocol_bed.c
    LIBS tenure-protocol fsm)
tenure_test(protocol/test_protocol_reply PURE SOURCES protocol/protocol_bed.c
    LIBS tenure-protocol fsm)
tenure_test(protocol/test_protocol_fit PURE LIBS tenure-protocol fsm)
tenure_test(lease/test_held_lease PURE LIBS tenure-client)
tenure_test(lease/test_lease_set PURE LIBS tenure-client)
tenure_test(lease/test_lease_set_anew PURE LIBS tenure-client)
tenure_test(lease/test_lease_set_batch PURE LIBS tenure-client)
tenure_test(lease/test_lease_set_taken PURE LIBS tenure-client)
tenure_test(lease/test_lease_set_overtaken PURE LIBS tenure-client)
tenure_test(lease/test_lease_set_races PURE LIBS tenure-client)
tenure_test(lease/test_lease_set_traces PURE LIBS tenure-client)
tenure_test(lease/test_lease_set_unheard PURE LIBS tenure-client)
tenure_test(net/test_url PURE LIBS tenure-net)
tenure_test(rpc/test_channel_state PURE LIBS tenure-client)
tenure_test(rpc/test_derive PURE LIBS tenure-derive golden)
tenure_test(rpc/test_dials LIBS tenure-client LABELS threads)
# Under a sanitizer its 100 threads take all processors, which would starve another test's node.
set_tests_properties(client/test_dials PROPERTIES RUN_SERIAL TRUE)
tenure_test(rpc/test_permit_call SOURCES fake_node.c LIBS tenure-client)
tenure_test(rpc/test_pipeline SOURCES fake_node.c LIBS tenure-client)
tenure_test(rpc/test_process PURE LIBS tenure-client)
tenure_test(rpc/test_pooled_conn PURE LIBS tenure-client)
tenure_test(rpc/test_retry PURE LIBS tenure-client)
tenure_test(rpc/test_search_queue LIBS tenure-client LABELS threads)
tenure_test(rpc/test_silent_node LIBS tenure-client LABELS threads)
tenure_test(rpc/test_watch_stream PURE LIBS tenure-client)
tenure_test(rpc/test_watch SOURCES fake_node.c LIBS tenure-client)
tenure_test(rpc/test_watch_silent PURE LIBS tenure-client)
tenure_test(keeper/test_teardown SOURCES fake_node.c LIBS tenure-client LABELS threads)
tenure_test(lock/test_lock_replies SOURCES fake_node.c LIBS tenure-client LABELS threads)
tenure_test(rpc/test_malformed SOURCES fake_node.c LIBS tenure-client)
tenure_test(rpc/test_client SOURCES fake_node.c samples.c LIBS tenure-client
    LABELS threads time_bound)
tenure_test(rpc/test_forked SOURCES fake_node.c LIBS tenure-client ${CMAKE_DL_LIBS})
tenure_test(cli/test_cli SOURCES fake_node.c samples.c LIBS tenure-client PkgConfig::JANSSON
    TIMEOUT 300)
tenure_test(cli/test_doctor SOURCES fake_node.c LIBS tenure-client PkgConfig::JANSSON)
foreach(test IN ITEMS keeper/test_crowds keeper/test_keeper keeper/test_keeper_hazards
    keeper/test_keeper_latency keeper/test_keeper_permits keeper/test_keeper_release
    keeper/test_keeper_renew keeper/test_reserve keeper/test_shutdown keeper/test_teardown_claim
    lock/test_lock)
    tenure_test(${test} SOURCES keeper/keeper_bed.c fake_node.c LIBS tenure-client
        LABELS threads)
endforeach()
set_property(TEST client/test_keeper APPEND PROPERTY LABELS time_bound)
add_dependencies(threads tenured)
# The flags of a sanitizer must be the user's, too.
separate_arguments(user_flags UNIX_COMMAND "${CMAKE_C_FLAGS}")
tenure_register(test_libtenure COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_libtenure.sh
    ${PROJECT_BINARY_DIR} ${CMAKE_C_COMPILER} ${user_flags} LABELS unit)
tenure_register(test_dev COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_dev.sh ${PROJECT_BINARY_DIR}
    LABELS unit)
tenure_register(test_examples COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_examples.sh
    ${PROJECT_BINARY_DIR} ${CMAKE_C_COMPILER} ${user_flags} LABELS unit)
tenure_register(test_completion COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_completion.sh
    ${PROJECT_BINARY_DIR} LABELS unit)
tenure_register(test_manual COMMAND ${Python3_EXECUTABLE}
    ${CMAKE_CURRENT_SOURCE_DIR}/test_manual.py ${PROJECT_BINARY_DIR}
    LABELS unit pure slow TIMEOUT 900)

tenure_slow(test_cli test_client test_crowds test_dev test_doctor test_examples test_keeper
    test_keeper_hazards test_keeper_latency test_keeper_permits test_keeper_release
    test_lease_set_races test_libtenure test_protocol_message test_reserve test_shutdown
    test_dials test_keeper_renew test_malformed test_silent_node test_teardown_claim test_watch
    test_lock test_lock_replies)
