# The node's libraries would bring in all of Raft, which this search does not run.
set(node ${PROJECT_SOURCE_DIR}/node)
tenure_search(formats
    SOURCES requests.c ${node}/dispatch/forward_gate.c ${node}/membership/members.c
        ${node}/membership/roles.c ${node}/router/lag.c
    LIBS fsm node-gossip
)
