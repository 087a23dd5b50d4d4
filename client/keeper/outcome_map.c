/* The public and the internal enums have the same values (reply.c asserts it), so casts convert
 * them. */
#include "client/keeper/outcome_map.h"

#include "fsm/base/units.h"

void outcome_map_of(const struct tenure_outcome *given, uint64_t called_ns, uint64_t ttl_ms,
                    struct outcome *out_outcome, struct held_lease_answer *out_answer)
{
    uint64_t ttl_ns = ms_to_ns(ttl_ms);
    *out_outcome = (struct outcome){
        .kind = (enum outcome_kind)given->kind,
        .token = given->token,
        .held_before = given->held_before,
        .holder = {.state = (enum lease_state)given->holder.state,
                   .token = given->holder.token,
                   .ms_left = given->holder.ms_left},
    };
    if (given->holder.owner != nullptr) {
        out_outcome->holder.owner = slice_text(given->holder.owner);
    }
    *out_answer = (struct held_lease_answer){
        .sent_ns = given->deadline_ns != 0 ? given->deadline_ns + ttl_ns / 100 - ttl_ns : called_ns,
        .ttl_ms = ttl_ms,
        .outcome = out_outcome,
        .position = {.index = given->index, .place = given->place},
    };
}
