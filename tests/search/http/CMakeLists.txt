# The order of writes over HTTP. http_node.c defines what these two files of the node call.
set(node ${PROJECT_SOURCE_DIR}/node)
tenure_search(http LIBS node-net SOURCES http_log.c http_node.c
    ${node}/api/json/json_order.c ${node}/dispatch/order/prompt_writes.c)
target_link_options(search_http PRIVATE -Wl,--wrap=getsockopt,--wrap=setsockopt)
