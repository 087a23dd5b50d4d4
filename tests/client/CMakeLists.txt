# Unit tests of client/: tenure_test(test_MODULE LIBS tenure-client), one line each.
tenure_test(test_protocol_golden SOURCES test_protocol_golden.c protocol_bed.c samples.c
    LIBS tenure-protocol fsm golden)
tenure_test(test_protocol_message SOURCES test_protocol_message.c protocol_bed.c samples.c
    LIBS tenure-protocol fsm)
tenure_test(test_protocol_values SOURCES test_protocol_values.c protocol_bed.c
    LIBS tenure-protocol fsm)
tenure_test(test_protocol_parameters SOURCES test_protocol_parameters.c protocol_bed.c
    LIBS tenure-protocol fsm)
tenure_test(test_protocol_reply SOURCES test_protocol_reply.c protocol_bed.c
    LIBS tenure-protocol fsm)
tenure_test(test_protocol_fit LIBS tenure-protocol fsm)
tenure_test(test_holding LIBS tenure-client)
tenure_test(test_keeping LIBS tenure-client)
tenure_test(test_keeping_anew LIBS tenure-client)
tenure_test(test_keeping_batch LIBS tenure-client)
tenure_test(test_keeping_taken LIBS tenure-client)
tenure_test(test_keeping_overtaken LIBS tenure-client)
tenure_test(test_keeping_races LIBS tenure-client)
file(GLOB traces CONFIGURE_DEPENDS ${PROJECT_SOURCE_DIR}/tests/golden/keeper/*.trace)
tenure_test(test_keeping_traces LIBS tenure-client ARGS ${traces})
tenure_test(test_keeping_unheard LIBS tenure-client)
tenure_test(test_derive LIBS tenure-derive golden)
tenure_test(test_pipeline SOURCES test_pipeline.c fake_node.c LIBS tenure-client)
tenure_test(test_process LIBS tenure-client)
tenure_test(test_seat LIBS tenure-client)
tenure_test(test_session LIBS tenure-client)
tenure_test(test_watching LIBS tenure-client)
tenure_test(test_watch SOURCES test_watch.c fake_node.c LIBS tenure-client)
tenure_test(test_watch_silent LIBS tenure-client)
tenure_test(test_teardown SOURCES test_teardown.c fake_node.c LIBS tenure-client
    LABELS unit threads)
tenure_test(test_malformed SOURCES test_malformed.c fake_node.c LIBS tenure-client)
tenure_test(test_client SOURCES test_client.c fake_node.c samples.c LIBS tenure-client
    LABELS unit threads)
tenure_test(test_forked SOURCES test_forked.c fake_node.c LIBS tenure-client ${CMAKE_DL_LIBS}
    ARGS $<TARGET_FILE:tenure-shared>)
tenure_test(test_cli SOURCES test_cli.c fake_node.c samples.c LIBS tenure-client
    PkgConfig::JANSSON
    ARGS $<TARGET_FILE:tenure>)
tenure_test(test_doctor SOURCES test_doctor.c fake_node.c LIBS tenure-client PkgConfig::JANSSON
    ARGS $<TARGET_FILE:tenure>)
foreach(test IN ITEMS test_keeper test_keeper_hazards test_keeper_latency test_keeper_release
        test_keeper_renew test_reserve test_shutdown test_teardown_claim)
    tenure_test(${test} SOURCES ${test}.c keeper_bed.c fake_node.c LIBS tenure-client
        ARGS $<TARGET_FILE:tenured> LABELS unit threads)
endforeach()
add_dependencies(threads tenured)
# The flags of a sanitizer must be the user's, too.
separate_arguments(user_flags UNIX_COMMAND "${CMAKE_C_FLAGS}")
tenure_register(test_libtenure COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_libtenure.sh
    ${PROJECT_BINARY_DIR} ${CMAKE_C_COMPILER} ${user_flags})
tenure_register(test_dev COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_dev.sh ${PROJECT_BINARY_DIR})
tenure_register(test_examples COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_examples.sh
    ${PROJECT_BINARY_DIR} ${CMAKE_C_COMPILER} ${user_flags})
tenure_register(test_completion COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_completion.sh
    ${PROJECT_BINARY_DIR})
tenure_register(test_manual COMMAND ${Python3_EXECUTABLE}
    ${CMAKE_CURRENT_SOURCE_DIR}/test_manual.py ${PROJECT_BINARY_DIR})
