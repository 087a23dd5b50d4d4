/* The heads are searched one by one, since few keys are contended at a time. */
#include "node/api/resp/turns.h"

void resp_turn_init(struct resp_turn *turn)
{
    list_init(&turn->head_link);
    list_init(&turn->queue_link);
}

bool resp_turn_take(struct resp_turn *turn, struct list *heads, uint64_t key_hash, bool has_lost)
{
    if (resp_turn_is_due(turn)) {
        return true;
    }
    turn->key_hash = key_hash;
    for (struct list *link = heads->next; link != heads; link = link->next) {
        struct resp_turn *head = CONTAINER_OF(link, struct resp_turn, head_link);
        if (head->key_hash == key_hash) {
            list_append(&head->queue_link, &turn->queue_link);
            return false;
        }
    }
    if (has_lost) {
        list_append(heads, &turn->head_link);
    }
    return true;
}

struct resp_turn *resp_turn_end(struct resp_turn *turn, struct list *heads)
{
    struct resp_turn *next = nullptr;
    if (resp_turn_is_due(turn) && list_linked(&turn->queue_link)) {
        next = CONTAINER_OF(turn->queue_link.next, struct resp_turn, queue_link);
        list_append(heads, &next->head_link);
    }
    list_remove(&turn->head_link);
    list_remove(&turn->queue_link);
    return next;
}
