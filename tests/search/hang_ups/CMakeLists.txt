# Hang-ups at the socket and in an embedded node. stage.c defines the wrappers.
tenure_search(hang_ups SOURCES stage.c ${PROJECT_SOURCE_DIR}/node/api/native/inproc.c LIBS node-api)
target_link_options(search_hang_ups PRIVATE
    -Wl,--wrap=accept4,--wrap=epoll_wait,--wrap=recv,--wrap=pthread_mutex_lock
    -Wl,--wrap=sched_getcpu,--wrap=api_socket_restore)
