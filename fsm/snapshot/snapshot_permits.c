/* A number that stands twice in one tally would corrupt it, so that is refused here. The invariants
 * check the other relations once everything is loaded. */
#include "fsm/snapshot/snapshot_permits.h"

#include "fsm/codec/command_codec.h"

#define FIELDS_OF_HELD_PERMIT 3u
#define HELD_PERMIT_LEN_MAX   48u /* bytes of a lease's encoded permit, apart from its key */

static bool ticket_is_valid(const struct lease_namespace *ns, const struct ticket_record *record);

void snapshot_write_permits(const struct lease *lease, struct buf *out)
{
    const struct permit_set *set = lease_permits(lease);
    mp_write_array(out, set == nullptr ? 0 : set->count);
    for (uint32_t i = 0; set != nullptr && i < set->count; i++) {
        struct permit permit = held_permit_request(&set->permits[i]);
        mp_write_array(out, FIELDS_OF_HELD_PERMIT);
        permit_write(&permit, out);
        mp_write_u64(out, set->permits[i].node.number);
        mp_write_u64(out, set->permits[i].since_ms);
    }
}

void snapshot_write_ticket(const struct ticket *ticket, uint32_t format, struct buf *out)
{
    const struct ticket_record *record = &ticket->record;
    mp_write_bin(out, record->key);
    mp_write_bin(out, record->owner);
    mp_write_u64(out, record->number);
    mp_write_u64(out, record->since_ms);
    mp_write_u64(out, record->expiry_ms);
    mp_write_u64(out, record->place_count);
    mp_write_array(out, record->permit_count);
    for (uint32_t i = 0; i < record->permit_count; i++) {
        permit_write(&record->permits[i], out);
    }
    if (format >= 6) {
        mp_write_u64(out, record->written.index);
        mp_write_u64(out, record->written.place);
    }
}

/* A ticket takes more memory than its encoding does. */
size_t snapshot_permits_len_max(const struct fsm *fsm)
{
    return fsm->semaphores.permit_count * HELD_PERMIT_LEN_MAX + fsm->semaphores.permit_keys_len +
           fsm->tickets.memory_len;
}

bool snapshot_load_permits(struct fsm *fsm, struct lease *lease, struct mp_reader *reader)
{
    struct permit permits[PERMITS_MAX];
    struct permit_grant grants[PERMITS_MAX];
    uint32_t count = mp_read_array(reader);
    if (count == 0 || count > PERMITS_MAX) {
        return count == 0 && !reader->failed;
    }
    for (uint32_t i = 0; i < count; i++) {
        mp_read_array_of(reader, FIELDS_OF_HELD_PERMIT);
        grants[i].permit = permits[i] = permit_read(reader);
        grants[i].number = mp_read_u64_within(reader, 1, lease->token);
        grants[i].since_ms = mp_read_u64(reader);
        const struct semaphore *semaphore = semaphore_find(lease_namespace(lease), permits[i].key);
        if (semaphore != nullptr && tally_contains(&semaphore->holders, grants[i].number)) {
            return false;
        }
    }
    struct violation violation;
    if (reader->failed ||
        permits_validate(lease_key(lease), permits, count, &violation) != STATUS_OK) {
        return false;
    }
    permits_replace(&fsm->semaphores, &fsm->table, lease, grants, count);
    return true;
}

bool snapshot_load_ticket(struct fsm *fsm, struct lease_namespace *ns, struct mp_reader *reader)
{
    CHECK(ns != nullptr || reader->failed);
    struct permit permits[PERMITS_MAX];
    struct ticket_record record = {.key = mp_read_bin(reader), .permits = permits};
    record.owner = mp_read_bin(reader);
    record.number = mp_read_u64_within(reader, 1, fsm->token);
    record.since_ms = mp_read_u64(reader);
    record.expiry_ms = mp_read_u64(reader);
    record.place_count = (uint32_t)mp_read_u64_within(reader, 1, PERMITS_MAX + 1);
    record.permit_count = mp_read_array(reader);
    if (record.permit_count > PERMITS_MAX) {
        return false;
    }
    for (uint32_t i = 0; i < record.permit_count; i++) {
        permits[i] = permit_read(reader);
    }
    if (fsm->format >= 6) {
        record.written.index = mp_read_u64_within(reader, 0, fsm->index);
        uint64_t place_max = record.written.index != 0 ? POSITION_PLACE_END : 0;
        record.written.place = (uint32_t)mp_read_u64_within(reader, 0, place_max);
    }
    if (reader->failed || !ticket_is_valid(ns, &record)) {
        return false;
    }
    ticket_table_add(&fsm->tickets, &fsm->semaphores, ns, &record);
    return true;
}

static bool ticket_is_valid(const struct lease_namespace *ns, const struct ticket_record *record)
{
    struct violation violation;
    if (key_validate(record->key, &violation) != STATUS_OK ||
        owner_validate(record->owner, &violation) != STATUS_OK ||
        permits_validate(record->key, record->permits, record->permit_count, &violation) !=
            STATUS_OK ||
        record->place_count > record->permit_count + 1 ||
        ticket_table_find(ns, record->key, record->owner) != nullptr) {
        return false;
    }
    for (uint32_t i = 0; i < record->place_count; i++) {
        const struct semaphore *semaphore = semaphore_find(ns, ticket_record_need(record, i).key);
        if (semaphore != nullptr && tally_contains(&semaphore->queue, record->number)) {
            return false;
        }
    }
    return true;
}
