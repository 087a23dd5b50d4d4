/* Encodes and decodes the arrays that the flag `why` adds to a reply, from one table of members. */
#include "client/protocol/why_row.h"

#include "client/protocol/slots.h"

#define COLUMNS      (WHY_ROW_FIELDS - 1)
#define TEXT_COLUMNS 11u /* the columns after these are numbers */
#define AT(member)   offsetof(struct why_row, member)

static const char *const list_names[WHY_LIST_COUNT] = {"callers", "contenders", "ended", "notes"};
static const char *const names[COLUMNS] = {
    "key",   "owner",  "blocked_key", "cause",   "taker",        "node",
    "port",  "host",   "program",     "address", "principal",    "pid",
    "token", "for_ms", "ago_ms",      "idle_ms", "pid_namespace"};
static const uint16_t lens_max[TEXT_COLUMNS] = {
    KEY_LEN_MAX, OWNER_LEN_MAX, KEY_LEN_MAX, 32, OWNER_LEN_MAX, 128, 32, 64, 64, 64, 64};
static const size_t offsets[COLUMNS] = {AT(key),
                                        AT(owner),
                                        AT(blocked_key),
                                        AT(cause),
                                        AT(taker),
                                        AT(process.node),
                                        AT(process.port),
                                        AT(process.host),
                                        AT(process.program),
                                        AT(process.address),
                                        AT(process.principal),
                                        AT(process.pid),
                                        AT(token),
                                        AT(for_ms),
                                        AT(ago_ms),
                                        AT(process.idle_ms),
                                        AT(process.pid_namespace)};

void why_row_fields(const struct why_row *row, struct proto_field *out_fields)
{
    out_fields[0] = (struct proto_field){slice_text("list"), PROTO_VALUE_KIND_TEXT, 0,
                                         slice_text(list_names[row->list])};
    for (size_t i = 0; i < COLUMNS; i++) {
        const void *member = (const char *)row + offsets[i];
        struct proto_field *field = &out_fields[i + 1];
        *field =
            (struct proto_field){slice_text(names[i]), PROTO_VALUE_KIND_TEXT, 0, slice_text("")};
        if (i >= TEXT_COLUMNS) {
            field->kind = PROTO_VALUE_KIND_U64;
            field->number = *(const uint64_t *)member;
        } else if (((const struct slice *)member)->len > 0) {
            field->text = *(const struct slice *)member;
        }
    }
}

static void pack_row(const struct proto_map *outer, const struct why_row *row)
{
    struct proto_field fields[WHY_ROW_FIELDS];
    why_row_fields(row, fields);
    struct proto_map map = proto_map_begin(outer->out, outer->packer);
    for (size_t i = 0; i < COLUMNS; i++) {
        if (fields[i + 1].number != 0) {
            proto_map_u64(&map, names[i], fields[i + 1].number);
        } else if (fields[i + 1].text.len > 0) {
            proto_map_text(&map, names[i], fields[i + 1].text);
        }
    }
    proto_map_end(&map);
}

void proto_map_why(struct proto_map *map, const struct proto_reply *reply)
{
    uint32_t counts[WHY_LIST_COUNT] = {0};
    for (uint32_t i = 0; i < reply->why_count; i++) {
        counts[reply->why[i].list]++;
    }
    for (enum why_list list = 0; list < WHY_LIST_COUNT; list++) {
        proto_map_name(map, list_names[list]);
        (void)msgpack_pack_array(map->packer, counts[list]);
        for (uint32_t i = 0; i < reply->why_count; i++) {
            if (reply->why[i].list == list) {
                pack_row(map, &reply->why[i]);
            }
        }
    }
}

static bool row_read(const msgpack_object *object, struct why_row *row)
{
    struct slots slots = slots_of(object, names, COLUMNS);
    for (size_t i = 0; i < COLUMNS; i++) {
        void *member = (char *)row + offsets[i];
        if (i >= TEXT_COLUMNS) {
            *(uint64_t *)member = slot_u64_or(&slots, i, 0);
        } else {
            *(struct slice *)member = slot_slice(&slots, i);
            slots.failed = slots.failed || ((struct slice *)member)->len > lens_max[i];
        }
    }
    return !slots.failed;
}

bool proto_why_read(struct proto_decoder *decoder, const msgpack_object *object,
                    struct proto_reply *reply)
{
    struct slots slots = slots_of(object, list_names, WHY_LIST_COUNT);
    decoder->why =
        proto_reserve(decoder->why, &decoder->why_cap, WHY_ROWS_MAX, sizeof *decoder->why);
    reply->why = decoder->why;
    for (enum why_list list = 0; list < WHY_LIST_COUNT; list++) {
        const msgpack_object_array *array = slot_array(&slots, list);
        for (uint32_t i = 0; array != nullptr && i < array->size; i++) {
            if (reply->why_count == WHY_ROWS_MAX ||
                !row_read(&array->ptr[i], &decoder->why[reply->why_count])) {
                return false;
            }
            decoder->why[reply->why_count++].list = list;
        }
    }
    return !slots.failed;
}
