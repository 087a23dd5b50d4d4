# The search of the state machine. Its heap is the one block of arena.c.
tenure_search(leases
    SOURCES arena.c fingerprint.c rules.c world.c ../../../node/dispatch/reestablish_gate.c
    LIBS fsm)
target_link_options(search_leases PRIVATE
    LINKER:--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=free)
