# The search of the router. It has its own malloc(), and a request.c that splits a call of two keys.
set(request ${PROJECT_SOURCE_DIR}/node/router/request.c)
tenure_search(router SOURCES arena.c fingerprint.c node.c rules.c steps.c ${request}
    LIBS node-router)
set_source_files_properties(${request} PROPERTIES
    COMPILE_OPTIONS "-include;${CMAKE_CURRENT_SOURCE_DIR}/small_parts.h")
target_link_options(search_router PRIVATE
    "LINKER:--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=free")
