# Tests by directory. Unit tests are listed with tenure_test() or tenure_register() of the top file,
# and the cases of a directory's `run` program with tenure_case(). pytest finds the others itself.
add_library(unit STATIC unit.c)
target_link_libraries(unit PUBLIC PkgConfig::CMOCKA)
target_compile_definitions(unit PRIVATE
    TENURE_BUILD_DIR="${PROJECT_BINARY_DIR}" TENURE_SOURCE_DIR="${PROJECT_SOURCE_DIR}")

# tenure_case(NAME LABELS LABEL... [QUICK N] [SHORT N] [LONG N] [TIMEOUT SECONDS]): ctest knows
# `DIRECTORY/run NAME N` as DIRECTORY/NAME. N is the QUICK count under the preset `quick`, and the
# SHORT one elsewhere; without that count there is no test. `ctest -C long` adds
# DIRECTORY/NAME:long, which builds what it needs and has no time limit.
function(tenure_case name)
    cmake_parse_arguments(PARSE_ARGV 1 arg "" "QUICK;SHORT;LONG;TIMEOUT" "LABELS")
    cmake_path(GET CMAKE_CURRENT_SOURCE_DIR FILENAME folder)
    set(command ${CMAKE_CURRENT_SOURCE_DIR}/run ${name})
    set(count ${arg_SHORT})
    if(TENURE_QUICK)
        set(count ${arg_QUICK})
    endif()
    if(count)
        tenure_register(${name} COMMAND ${command} ${count}
            LABELS ${arg_LABELS} TIMEOUT ${arg_TIMEOUT})
        set_property(TEST ${folder}/${name} PROPERTY ENVIRONMENT TENURE_BUILD=${PROJECT_BINARY_DIR})
    endif()
    if(arg_LONG)
        add_test(NAME ${folder}/${name}:long COMMAND ${command} ${arg_LONG} CONFIGURATIONS long)
        set_property(TEST ${folder}/${name}:long
            PROPERTY ENVIRONMENT_MODIFICATION "${TENURE_TEST_PATH}")
    endif()
endfunction()

# tenure_slow(NAME...): gives these tests of the directory the label `slow`, which leaves them to
# .ci/run. The preset `quick` builds their programs only with the target `slow`.
add_custom_target(slow)
function(tenure_slow)
    cmake_path(GET CMAKE_CURRENT_SOURCE_DIR FILENAME folder)
    foreach(name IN LISTS ARGN)
        set_property(TEST ${folder}/${name} APPEND PROPERTY LABELS slow)
        if(TARGET ${name})
            add_dependencies(slow ${name})
            set_property(TARGET ${name} PROPERTY EXCLUDE_FROM_ALL ${TENURE_QUICK})
        endif()
    endforeach()
endfunction()

file(GLOB lists RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS */CMakeLists.txt)
foreach(list IN LISTS lists)
    cmake_path(GET list PARENT_PATH folder)
    add_subdirectory(${folder})
endforeach()
