/* Says which states of the router's search count as equal: those that differ only in addresses,
 * ids, the node's time, back-offs, statistics, and what no call of the search can observe, such as
 * tombstones. A new field of the router that decides something belongs here. */
#include "fsm/fsm_state.h"
#include "node/router/waiters_internal.h"
#include "tests/search/router/world.h"

static void mix_state_machine(void)
{
    const struct fsm *fsm = world.fsm;
    SEARCH_MIX(fsm->table.lease_digest, fsm->tickets.digest, fsm->origins.outcome_digest,
               fsm->token, fsm->clock_ms);
    for (struct tree_node *node = tree_first(&fsm->origins.origins); node != nullptr;
         node = tree_next(node)) {
        const struct origin *origin = CONTAINER_OF(node, struct origin, node);
        SEARCH_MIX(origin->number, origin->confirmed);
    }
}

static void mix_jobs(const struct router *router)
{
    const struct list *lists[] = {
        &router->waiting, &router->ready,    &router->ready_settles, &router->sent,
        &router->paused,  &router->renumber, &router->answered_jobs, &router->parking.unread};
    for (unsigned idx = 0; idx < sizeof lists / sizeof lists[0]; idx++) {
        for (const struct list *link = lists[idx]->next; link != lists[idx]; link = link->next) {
            const struct job *job = CONTAINER_OF_CONST(link, struct job, link);
            SEARCH_MIX(idx, job->kind, job->origin, job->sequence, job->attempts, job->open,
                       job->open_first, job->needs_room, job->sent_term == world.term,
                       job->proposal != nullptr, call_of(job->request), job->part, job->hold.key,
                       job->last_status);
        }
    }
}

static void mix_router(const struct router *router)
{
    SEARCH_MIX(router->origin, router->window.mark, router->window.last,
               window_count_unconfirmed(&router->window), router->withdrawing.active,
               router->kept_tickets.by_hash.count, router->parking.is_draining);
    for (const struct parked_origin *parked = router->parking.origins; parked->origin != 0;
         parked++) {
        SEARCH_MIX(parked->origin, parked->last, parked->job_count);
    }
    mix_jobs(router);
    const struct list *lists[] = {&router->queue,
                                  &router->queue_large,
                                  &router->queue_urgent,
                                  &router->queue_urgent_large,
                                  &router->held,
                                  &router->numbered,
                                  &router->reads.wanting,
                                  &router->reads.querying,
                                  &router->reads.rounds[0].requests,
                                  &router->reads.rounds[1].requests};
    for (unsigned idx = 0; idx < sizeof lists / sizeof lists[0]; idx++) {
        for (const struct list *link = lists[idx]->next; link != lists[idx]; link = link->next) {
            SEARCH_MIX(idx, call_of(CONTAINER_OF_CONST(link, struct request, link)));
        }
    }
}

static void mix_request(unsigned call)
{
    const struct request *request = world.requests[call];
    SEARCH_MIX(call, request->state, request->urgent, request->refusal != nullptr, request->is_heir,
               world.waited_ms_max[call]);
    for (uint32_t idx = 0; idx < request->part_count; idx++) {
        const struct request_part *part = &request->parts[idx];
        SEARCH_MIX(part->done, part->status, part->granted, request->outcomes[idx].outcome.kind);
    }
    const struct waiter *waiter = request->waiter;
    if (waiter != nullptr) {
        SEARCH_MIX(waiter->state, waiter->sent, waiter_waited_ms(waiter),
                   waiter->until_ns <= world.now_ns, waiter->woken_at.index, waiter->queue->state,
                   waiter->queue->holder[0], waiter->queue->changed_at.index);
    }
}

/* Of a call that is over, only that counts which a rule can still ask. */
static void mix_call(unsigned idx)
{
    struct call call = world.calls[idx];
    if (call.stage == STAGE_OVER) {
        call.kind = CALL_KIND_NONE;
    }
    if (call.stage == STAGE_OVER && !call_is_told(&call, KEY_MAIN) &&
        !call_is_told(&call, KEY_OTHER)) {
        call.is_reply_read = false;
        memset(call.follows, 0, sizeof call.follows);
        for (unsigned key = 0; key < KEY_COUNT; key++) {
            call.fates[key].is_served = call.fates[key].is_undone = false;
        }
    }
    search_mix(&call, sizeof call);
    if (call.stage == STAGE_SUBMITTED || call.stage == STAGE_UNWRITTEN) {
        mix_request(idx);
    }
}

static void mix_messages(const struct messages *messages)
{
    SEARCH_MIX(messages->count);
    for (unsigned idx = 0; idx < messages->count; idx++) {
        const struct message *message = messages->items[idx];
        uint64_t slot = message->ticket.id % ROUTER_JOBS_MAX;
        const struct job *job =
            slot < world.router->slot_count ? world.router->slots[slot] : nullptr;
        bool has_job =
            job != nullptr && job->id == message->ticket.id && job->state != JOB_STATE_FREE;
        SEARCH_MIX(has_job ? job->sequence + 1 : 0, message->ticket.attempt,
                   world.term - message->term, message->call, message->status, message->is_proposal,
                   message->is_submitted, message->is_awaited);
        search_mix(message->bytes, message->len);
    }
}

void world_fingerprint(void)
{
    SEARCH_MIX(world.fault_count, world.rival_move_count, world.clock_jump_count, world.timer_count,
               world.has_lost_settles, world.may_ticket_stay, world.role, world.knows_leader);
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        mix_call(idx);
    }
    mix_state_machine();
    mix_router(world.router);
    mix_messages(&world.commands);
    mix_messages(&world.answers);
}
