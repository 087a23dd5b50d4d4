/* The schemas of replies, as docs/protocol.md 2.2 has them. The tests check every real reply
 * against these and allow no other member, so a member that a reply gains needs its word here. */
#include <jansson.h>

#include "node/api/json/openapi.h"

#define POSITION "index:digits place:integer clock_ms:integer "
#define READ     POSITION "stale?boolean "
#define SHARE    "weight?integer exclusive?boolean limit?integer "
#define WHY      " callers?[]Why contenders?[]Why ended?[]Why notes?[]Why"

/* Each schema is a list of members. NAME:TYPE is always there, and NAME?TYPE may be absent. */
static const struct {
    const char *name;
    enum proto_shape shape; /* the replies that have this schema; none for a part of a reply */
    const char *description;
    const char *members;
} schemas[] = {
    {"Outcomes", PROTO_SHAPE_OUTCOMES,
     "One outcome for each key. A lease began at least `waited_ms` after the request came.",
     POSITION "waited_ms?integer outcomes:[]Outcome"},
    {"Outcome", 0,
     "GRANTED, RENEWED, REESTABLISHED and RELEASED are success. UNKNOWN may have been done. Any "
     "other `outcome` was not. `token` is the fencing token.",
     "outcome:string token?digits ms_left?integer held_before?boolean holder?Holder "
     "grace_ms_left?integer blocked?Blocked limit?string index?digits place?integer "
     "clock_ms?integer"},
    {"Holder", 0, "Who has the key, or from whom it was taken.",
     "owner:string state:string token:digits ms_left:integer"},
    {"Blocked", 0, "The first key without room. 2^48 stands for the whole key.",
     "key:string used:integer limit:integer waiting:integer"},
    {"Set", PROTO_SHAPE_SET, "How many leases were renewed, and which the owner has lost.",
     POSITION "count:integer set_version:digits list_again?boolean departures:[]Departure"},
    {"Departure", 0, "A lease that its owner has lost.", "key:string token:digits reason:string"},
    {"Count", PROTO_SHAPE_COUNT, "A number of leases or tickets.", READ "count:integer"},
    {"Owners", PROTO_SHAPE_OWNERS, "The lease of each key.", READ "leases:[]Lease"},
    {"Page", PROTO_SHAPE_PAGE, "With `more`, pass the last key as `after`.",
     READ "leases:[]Lease more?boolean"},
    {"Lease", 0, "A lease, or null for a key that has none.",
     "ns:string key:string owner:string state:string ttl_ms:integer ms_left:integer token:digits "
     "since_ms:integer meta?string meta_base64?base64 identity?string identity_base64?base64"},
    {"Description", PROTO_SHAPE_DESCRIPTION,
     "A key's lease with its permits, and those who hold or wait for the key, oldest first.",
     READ "leases:[]Lease permits:[]HeldPermit used:integer holding:integer waiting:integer "
          "holders:[]PermitHolder waiters:[]Waiter more?boolean resume?string" WHY},
    {"HeldPermit", 0, "A permit that a lease carries.", "key:string " SHARE},
    {"PermitHolder", 0, "A lease with a permit on the key.",
     "key:string owner:string state:string token:digits " SHARE "since_ms:integer ms_left:integer"},
    {"Waiter", 0, "A ticket in the key's queue.",
     "key:string owner:string ticket:digits blocked_key:string " SHARE
     "since_ms:integer ms_left:integer"},
    {"Queues", PROTO_SHAPE_QUEUES, "With `more`, pass the last key as `after`.",
     READ "queues:[]Queue more?boolean" WHY},
    {"Queue", 0, "A key that has permits or tickets.",
     "key:string used:integer holders:integer waiting:integer limit:integer since_ms:integer"},
    {"Why", 0, "With `why`: a holder, a waiter, a lease that has ended, or a note. It is advisory.",
     "key?string owner?string token?digits blocked_key?string cause?string taker?string "
     "for_ms?integer ago_ms?integer node?string port?string host?string pid?integer "
     "program?string address?string principal?string idle_ms?integer pid_namespace?digits"},
    {"Changes", 0, "To continue after these changes, pass `resume` as `from` or Last-Event-ID.",
     "resume:string changes:[]Change"},
    {"Change", 0, "A change of a lease.",
     "change:string ns:string key:string owner:string previous_owner?string state:string "
     "token:digits index:digits place:integer"},
    {"ListAgain", PROTO_SHAPE_LIST_AGAIN, "Changes were missed: start a new watch, and then list.",
     POSITION "list_again:boolean"},
    {"Error", 0, "An error never means that the key is somebody else's.", "error:ErrorDetail"},
    {"ErrorDetail", 0,
     "Decide by `code`: INVALID, UNAVAILABLE, UNKNOWN, DENIED, INCOMPATIBLE or INTERNAL. After "
     "the `status` OVERTAKEN, repeat the write with this `index` if you still want it.",
     "code:string status:string message:string detail?string field?string value?string "
     "rule?string index?digits"},
};

static void add_members(json_t *schema, const char *members);
static json_t *single_type(const char *type);

json_t *openapi_schemas(void)
{
    json_t *all = json_object();
    for (size_t i = 0; i < sizeof schemas / sizeof schemas[0]; i++) {
        json_t *schema = json_pack("{ss ss s{}}", "type", "object", "description",
                                   schemas[i].description, "properties");
        add_members(schema, schemas[i].members);
        openapi_set(all, schemas[i].name, schema);
    }
    openapi_set(json_object_get(all, "Lease"), "nullable", json_true());
    openapi_set(all, "OutcomesOrError",
                json_pack("{s[oo]}", "oneOf", single_type("Outcomes"), single_type("Error")));
    openapi_set(all, "TextOrKey",
                json_pack("{s[oo]}", "oneOf", single_type("string"), single_type("Key")));
    return all;
}

const char *openapi_schema_of(enum proto_shape shape)
{
    for (size_t i = 0; i < sizeof schemas / sizeof schemas[0]; i++) {
        if (schemas[i].shape == shape && shape != PROTO_SHAPE_NONE) {
            return schemas[i].name;
        }
    }
    return "object";
}

json_t *openapi_type(const char *type)
{
    return type[0] == '[' ? json_pack("{ss so}", "type", "array", "items", single_type(type + 2))
                          : single_type(type);
}

void openapi_set(json_t *object, const char *name, json_t *value)
{
    CHECK(json_object_set_new(object, name, value) == 0);
}

void openapi_append(json_t *object, const char *name, json_t *value)
{
    if (json_object_get(object, name) == nullptr) {
        openapi_set(object, name, json_array());
    }
    CHECK(json_array_append_new(json_object_get(object, name), value) == 0);
}

static void add_members(json_t *schema, const char *members)
{
    for (const char *word = members; *word != '\0'; word += strspn(word, " ")) {
        char name[64];
        size_t len = strcspn(word, " ");
        size_t name_len = strcspn(word, ":?");
        CHECK(name_len < len && len < sizeof name);
        memcpy(name, word, len);
        name[name_len] = name[len] = '\0';
        openapi_set(json_object_get(schema, "properties"), name, openapi_type(name + name_len + 1));
        if (word[name_len] == ':') {
            openapi_append(schema, "required", json_string(name));
        }
        word += len;
    }
}

static json_t *single_type(const char *type)
{
    if (type[0] >= 'A' && type[0] <= 'Z') {
        return json_pack("{ss+}", "$ref", "#/components/schemas/", type);
    }
    if (strcmp(type, "digits") == 0) {
        return json_pack("{ss ss}", "type", "string", "pattern", "^(0|[1-9][0-9]*)$");
    }
    if (strcmp(type, "base64") == 0) {
        return json_pack("{ss ss}", "type", "string", "format", "byte");
    }
    return json_pack("{ss ss*}", "type", type, "format",
                     strcmp(type, "integer") == 0 ? "int64" : nullptr);
}
