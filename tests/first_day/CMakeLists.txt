# lock.c is the first program of docs/c.md.
set(page ${PROJECT_SOURCE_DIR}/docs/c.md)
add_custom_command(OUTPUT lock.c DEPENDS ${page} VERBATIM
    COMMAND sed -n -e "/^```$/q" -e "/^#include/,$w lock.c" ${page})

add_executable(first_day_caller caller.c)
add_executable(first_day_lock ${CMAKE_CURRENT_BINARY_DIR}/lock.c)
add_executable(first_day_elect ${PROJECT_SOURCE_DIR}/client/examples/elect.c)
foreach(program first_day_caller first_day_lock first_day_elect)
    target_include_directories(${program} PRIVATE ${PROJECT_SOURCE_DIR}/client)
    target_link_libraries(${program} PRIVATE tenure-client)
    set_target_properties(${program} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR})
endforeach()
