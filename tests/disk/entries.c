/* See the header. */
#include "tests/disk/entries.h"

#include "fsm/base/bytes.h"
#include "tests/disk/world.h"

#define WORD_LEN 8u

static const struct members nobody = {UINT16_MAX};

static_assert(RAFT_STANDBY < ROLE_ABSENT && RAFT_VOTER < ROLE_ABSENT && RAFT_SPARE < ROLE_ABSENT,
              "a role fits into two bits");

struct members members_initial(void)
{
    struct members members = nobody;
    for (raft_id id = NODE_ID; id <= STEADY_ID_LAST; id++) {
        members = members_with(members, id, RAFT_VOTER);
    }
    return members;
}

int members_role(struct members members, raft_id id)
{
    return members.roles >> 2 * id & 3;
}

struct members members_with(struct members members, raft_id id, int role)
{
    CHECK(id <= ID_MAX);
    members.roles = (uint16_t)((members.roles & ~(3 << 2 * id)) | role << 2 * id);
    return members;
}

struct members members_from(const struct raft_configuration *configuration)
{
    struct members members = nobody;
    for (unsigned idx = 0; idx < configuration->n; idx++) {
        const struct raft_server *server = &configuration->servers[idx];
        members = members_with(members, server->id, server->role);
    }
    return members;
}

void members_to(struct members members, struct raft_configuration *out_configuration)
{
    raft_configuration_init(out_configuration);
    for (raft_id id = 1; id <= ID_MAX; id++) {
        int role = members_role(members, id);
        if (role != ROLE_ABSENT) {
            CHECK(raft_configuration_add(out_configuration, id, address_of(id), role) == 0);
        }
    }
}

struct members members_decode(const struct raft_buffer *buf)
{
    struct raft_configuration configuration;
    if (raft_configuration_decode(buf, &configuration) != 0) {
        return nobody;
    }
    struct members members = members_from(&configuration);
    raft_configuration_close(&configuration);
    return members;
}

const char *address_of(raft_id id)
{
    static const char *const addresses[ID_MAX] = {"1", "2", "3", "4", "5", "6", "7"};
    CHECK(id >= 1 && id <= ID_MAX);
    return addresses[id - 1];
}

/* The first word of a command is its index, and the others are a hash. */
static uint64_t command_word(raft_index index, raft_term term, size_t position)
{
    uint64_t word = (index << 32 | term << 20 | position) * 0x9e3779b97f4a7c15u;
    return position == 0 ? index : word ^ word >> 29;
}

static size_t command_len(raft_index index, raft_term term)
{
    return WORD_LEN * (2 + command_word(index, term, 1) % world->entry_words_max);
}

struct raft_buffer command_create(raft_index index, raft_term term)
{
    size_t len = command_len(index, term);
    uint8_t *bytes = raft_malloc(len);
    CHECK(bytes != nullptr);
    for (size_t at = 0; at < len; at += WORD_LEN) {
        bytes_store_u64(bytes + at, command_word(index, term, at / WORD_LEN));
    }
    return (struct raft_buffer){.base = bytes, .len = len};
}

bool command_is(const struct raft_buffer *buf, raft_index index, raft_term term)
{
    const uint8_t *bytes = buf->base;
    bool same = buf->len == command_len(index, term);
    for (size_t at = 0; same && at < buf->len; at += WORD_LEN) {
        same = bytes_load_u64(bytes + at) == command_word(index, term, at / WORD_LEN);
    }
    return same;
}

raft_index command_index(const struct raft_buffer *buf)
{
    CHECK(buf->len >= WORD_LEN);
    return bytes_load_u64(buf->base);
}

struct raft_buffer entry_encode(struct entry entry, raft_index index)
{
    if (entry.type == RAFT_COMMAND) {
        return command_create(index, entry.term);
    }
    if (entry.type == RAFT_BARRIER) {
        return (struct raft_buffer){.base = raft_calloc(1, WORD_LEN), .len = WORD_LEN};
    }
    struct raft_configuration configuration;
    struct raft_buffer buf;
    members_to(entry.members, &configuration);
    CHECK(raft_configuration_encode(&configuration, &buf) == 0);
    raft_configuration_close(&configuration);
    return buf;
}

bool entry_is(const struct raft_entry *actual, struct entry entry, raft_index index)
{
    if (actual->term != entry.term || actual->type != entry.type) {
        return false;
    }
    if (entry.type == RAFT_CHANGE) {
        return members_decode(&actual->buf).roles == entry.members.roles;
    }
    return entry.type == RAFT_BARRIER || command_is(&actual->buf, index, entry.term);
}
