# Exhaustive searches of the real code; `run` plays them. The target `searches` builds them all.
add_library(search STATIC search.c)
target_link_libraries(search PUBLIC fsm-base)
tenure_test(test_search PURE LIBS search)

# tenure_search(NAME [SOURCES FILE...] LIBS TARGET...): the program search_NAME, of NAME.c.
add_custom_target(searches)
function(tenure_search name)
    cmake_parse_arguments(PARSE_ARGV 1 arg "" "" "SOURCES;LIBS")
    add_executable(search_${name} ${name}.c ${arg_SOURCES})
    target_link_libraries(search_${name} PRIVATE search ${arg_LIBS})
    set_target_properties(search_${name} PROPERTIES EXCLUDE_FROM_ALL ${TENURE_QUICK}
        RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/searches)
    add_dependencies(searches search_${name})
endfunction()

file(GLOB lists RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS */CMakeLists.txt)
foreach(list IN LISTS lists)
    cmake_path(GET list PARENT_PATH folder)
    add_subdirectory(${folder})
endforeach()
