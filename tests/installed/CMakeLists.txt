# Tests of the code as it ships. Only the preset `release` has them, since link-time optimisation
# can break code that is right in every other build. The target `installed` builds what they need,
# and `assemble` must run before them.
if(NOT CMAKE_INTERPROCEDURAL_OPTIMIZATION)
    return()
endif()
add_custom_target(installed)
add_dependencies(installed tenure tenured tenure-shared tenure-static tenure-node sim)

# The embedded node's tests that need only its public headers, with the installed library.
add_library(installed-bed OBJECT ../node/host_bed.c)
target_link_libraries(installed-bed PUBLIC unit tenure-node fsm-base PkgConfig::UV)
set(libraries ${PROJECT_SOURCE_DIR}/build/installed/prefix/${CMAKE_INSTALL_LIBDIR})
foreach(name test_tenure_node test_tenure_node_crash test_tenure_node_failed
        test_tenure_node_forked test_tenure_node_host test_tenure_node_stop)
    add_executable(installed_${name} ../node/${name}.c)
    target_link_libraries(installed_${name} PRIVATE installed-bed)
    # Some replace getaddrinfo, which the library must see. An RPATH would hide the installed one.
    set_target_properties(installed_${name} PROPERTIES
        C_VISIBILITY_PRESET default SKIP_BUILD_RPATH ON)
    add_dependencies(installed installed_${name})
    tenure_register(${name} COMMAND installed_${name})
    set_property(TEST installed/${name} PROPERTY ENVIRONMENT LD_LIBRARY_PATH=${libraries})
endforeach()
target_sources(installed_test_tenure_node PRIVATE ../node/silent_name.c)

# The first test shows that the build's options avoid a fault of GCC. The second shows that they are
# still needed.
if(CMAKE_C_COMPILER_ID STREQUAL "GNU")
    foreach(name lost_bound lost_bound_bare)
        add_executable(${name} lost_bound.c ${PROJECT_SOURCE_DIR}/fsm/base/status.c)
        add_dependencies(installed ${name})
    endforeach()
    target_compile_options(lost_bound_bare PRIVATE -ftree-vrp)
    tenure_register(lost_bound COMMAND lost_bound LABELS pure)
    tenure_register(lost_bound_bare LABELS pure COMMAND sh -c
        "! \"$0\" || ! echo 'This GCC is cured: remove -fno-tree-vrp once all supported ones are.'"
        $<TARGET_FILE:lost_bound_bare>)
endif()
