# Tests by folder. A folder with unit tests lists them with tenure_test() or tenure_register() of
# the top file; a folder with a `run` script has its cases in the table tests/rounds.
add_library(unit STATIC unit.c)
target_link_libraries(unit PUBLIC PkgConfig::CMOCKA)
target_compile_definitions(unit PRIVATE
    TENURE_BUILD_DIR="${PROJECT_BINARY_DIR}" TENURE_SOURCE_DIR="${PROJECT_SOURCE_DIR}")

file(GLOB lists RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS */CMakeLists.txt)
foreach(list IN LISTS lists)
    cmake_path(GET list PARENT_PATH folder)
    add_subdirectory(${folder})
endforeach()

set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS rounds)
file(STRINGS rounds rows REGEX "^[a-z]")
foreach(row IN LISTS rows)
    string(REGEX REPLACE "[ \t]+" ";" row "${row}")
    list(GET row 0 name)
    list(APPEND row -) # most rows have no quick count
    if(TENURE_QUICK)
        list(GET row 5 count)
    else()
        list(GET row 1 count)
    endif()
    list(GET row 3 seconds)
    list(GET row 4 cores)
    cmake_path(GET name PARENT_PATH folder)
    cmake_path(GET name FILENAME case)
    if(count STREQUAL "-")
        continue()
    endif()
    # These only compute. They yield to the cases with real nodes, which lose a leader when they are
    # starved, and so they get four times as long before they count as hung.
    set(prefix)
    if(folder MATCHES "^(lint|sim|gossip|model|raft|bench)$")
        set(prefix nice)
        math(EXPR seconds "4 * ${seconds}")
    endif()
    add_test(NAME ${name}
        COMMAND ${prefix} ${CMAKE_CURRENT_SOURCE_DIR}/${folder}/run ${case} ${count})
    set_tests_properties(${name} PROPERTIES LABELS ${folder} TIMEOUT ${seconds}
        PROCESSORS ${cores} SKIP_RETURN_CODE 77
        COST ${seconds} # the longest first, or it would run alone at the end
        ENVIRONMENT "TENURE_BUILD=${PROJECT_BINARY_DIR}")
    if(name MATCHES "^(container/|chaos/|kubernetes/pods)") # they share an image and fixed names
        set_tests_properties(${name} PROPERTIES RESOURCE_LOCK image)
    endif()
endforeach()

# The state machine must not reach for a clock, a file or a socket: its undefined symbols are
# listed. Sanitizers and fuzzers add symbols of their own.
if(TARGET fsm AND NOT CMAKE_C_FLAGS MATCHES "sanitize" AND NOT CMAKE_INTERPROCEDURAL_OPTIMIZATION)
    add_test(NAME tidy/fsm_symbols COMMAND ${Python3_EXECUTABLE}
        ${CMAKE_CURRENT_SOURCE_DIR}/tidy/symbols.py $<TARGET_FILE:fsm> $<TARGET_FILE:fsm-base>)
    set_tests_properties(tidy/fsm_symbols PROPERTIES LABELS tidy TIMEOUT 60)
endif()

if(TARGET tenured)
    add_test(NAME tidy/sample_config COMMAND ${Python3_EXECUTABLE}
        ${CMAKE_CURRENT_SOURCE_DIR}/tidy/sample_config.py $<TARGET_FILE:tenured>)
    set_tests_properties(tidy/sample_config PROPERTIES LABELS tidy TIMEOUT 60)
endif()

add_test(NAME tidy/headers COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/tidy/headers.py
    ${CMAKE_C_COMPILER} -D_GNU_SOURCE -Wall -Wextra ${LUA_CFLAGS})
set_tests_properties(tidy/headers PROPERTIES LABELS tidy TIMEOUT 120)

add_test(NAME tidy/methods COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/tidy/methods.py)
set_tests_properties(tidy/methods PROPERTIES LABELS tidy TIMEOUT 60)

# Planted bugs are found by the code around them, which goes on changing.
add_test(NAME tidy/mutants COMMAND ${Python3_EXECUTABLE} -B
    ${CMAKE_CURRENT_SOURCE_DIR}/mutants/plant.py ${PROJECT_SOURCE_DIR})
set_tests_properties(tidy/mutants PROPERTIES LABELS tidy TIMEOUT 60)
