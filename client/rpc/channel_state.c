/* A channel is drawn as late as possible, so that it is dated by the latest reply. */
#include "client/rpc/channel_state.h"

#include <sys/random.h>

#include "fsm/base/check.h"

struct client_channel channel_state_use(struct channel_state *state)
{
    struct client_channel *current = &state->current;
    while (current->id == 0) {
        CHECK(getrandom(&current->id, sizeof current->id, 0) == (ssize_t)sizeof current->id);
        current->opened_ms = state->clock_ms;
    }
    return *current;
}

void channel_state_spoil(struct channel_state *state, uint64_t id)
{
    if (id == 0 || id != state->current.id) {
        return; /* it is closed, or being closed */
    }
    state->spoiled = state->closing.id != 0;
    if (!state->spoiled) {
        state->closing = state->current;
        state->current.id = 0;
    }
}

void channel_state_note_closed(struct channel_state *state, uint64_t id)
{
    if (id == state->closing.id) {
        state->closing.id = 0;
        channel_state_spoil(state, state->spoiled ? state->current.id : 0);
    }
}
