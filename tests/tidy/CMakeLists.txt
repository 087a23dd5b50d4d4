# The house rules.
set(here ${CMAKE_CURRENT_SOURCE_DIR})
tenure_register(rules COMMAND ${here}/../with-git ${here}/tidy.py LABELS pure)
tenure_register(sources COMMAND ${here}/test_sources.sh LABELS pure)
tenure_register(methods COMMAND ${here}/methods.py LABELS pure)
tenure_register(log_events COMMAND ${here}/log_events.py LABELS pure)
tenure_register(sample_config COMMAND ${here}/sample_config.py $<TARGET_FILE:tenured> LABELS pure)
if(TENURE_RAFT_SOURCE)
    set(raft_flags -isystem ${RAFT_INCLUDE_DIRS})
endif()
tenure_register(headers LABELS pure slow
    COMMAND ${here}/headers.py ${CMAKE_C_COMPILER} -D_GNU_SOURCE -Wall -Wextra ${LUA_CFLAGS}
        ${raft_flags})

# Planted bugs are found by the code around them, which goes on changing.
tenure_register(mutants LABELS pure
    COMMAND ${here}/../with-git ${Python3_EXECUTABLE} -B ${here}/../mutants/plant.py
        ${PROJECT_SOURCE_DIR})

# The state machine must not reach for a clock, a file or a socket: its undefined symbols are
# listed. Sanitizers and fuzzers add symbols of their own.
if(NOT CMAKE_C_FLAGS MATCHES "sanitize" AND NOT CMAKE_INTERPROCEDURAL_OPTIMIZATION)
    tenure_register(fsm_symbols LABELS pure
        COMMAND ${here}/symbols.py $<TARGET_FILE:fsm> $<TARGET_FILE:fsm-base>)
endif()
