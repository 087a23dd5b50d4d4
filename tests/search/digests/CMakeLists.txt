# nodes.c stands in for the replica, the view and the outbox, so their libraries are not linked.
tenure_search(digests
    SOURCES nodes.c
        ${PROJECT_SOURCE_DIR}/node/dispatch/consistency.c
        ${PROJECT_SOURCE_DIR}/node/dispatch/digest_vote.c
        ${PROJECT_SOURCE_DIR}/node/net/peer_frame.c
    LIBS fsm tenure-protocol)
