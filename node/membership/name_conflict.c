/* A node without an assigned name is called host:port. Assigned names cannot contain a colon, so
 * default names are recognized by it. They may be equal, and never count as a conflict. */
#include "node/membership/name_conflict.h"

#include <string.h>

#include "fsm/base/check.h"
#include "fsm/codec/types.h"

static bool has_given_name(const struct members_row *row);

bool name_conflict_yields(const struct namesake *own, const struct namesake *other)
{
    CHECK(own->id != other->id);
    if (own->votes != other->votes) {
        return other->votes; /* the cluster would miss its vote */
    }
    return own->uptime_ms < other->uptime_ms ||
           (own->uptime_ms == other->uptime_ms && own->id > other->id);
}

const char *name_conflict_find(const struct members_row *rows, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        for (unsigned k = 0; k < i && has_given_name(&rows[i]); k++) {
            /* Two members with the same address are one machine that has lost its old disk. */
            if (has_given_name(&rows[k]) && strcmp(rows[i].about->name, rows[k].about->name) == 0 &&
                strcmp(rows[i].about->address, rows[k].about->address) != 0) {
                return rows[i].about->name;
            }
        }
    }
    return "";
}

static bool has_given_name(const struct members_row *row)
{
    bool alive = row->reach != MEMBERS_REACH_SUSPECT && row->reach != MEMBERS_REACH_DOWN;
    return row->configured && alive && row->about != nullptr && row->about->name[0] != '\0' &&
           strchr(row->about->name, ':') == nullptr && !node_id_is_ephemeral(row->id);
}
