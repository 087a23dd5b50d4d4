/* The paths of the OpenAPI file. A write is a POST, a stream a GET, and a read is both. */
#include "node/api/json/openapi.h"

#include <jansson.h>
#include <stdio.h>

#include "fsm/codec/operations.h"
#include "node/api/json/json_params.h"

#define ABOUT                                                                                      \
    "Leases, locks, semaphores and elections. Only the status 200 means success. Fencing tokens "  \
    "are strings. Count a lease from before the request was sent."

/* What each route is for. A method that is missing here just has no summary. */
static const char *const summaries[][2] = {
    {"take", "Get a lease, also from its present owner"},
    {"claim", "Get a lease if the key is free"},
    {"acquire", "Get a lease, waiting in a fair queue; campaign in an election"},
    {"withdraw", "Leave the queue of a key"},
    {"renew", "Extend a lease"},
    {"heartbeat", "Extend a teardown marker"},
    {"release", "End a lease; resign from an election"},
    {"renew_all", "Extend all leases of an owner"},
    {"release_all", "End all leases of an owner"},
    {"purge", "End all leases of a namespace"},
    {"owner", "Read the lease of a key; see the leader of an election"},
    {"describe", "Read who holds and who waits for a key"},
    {"queues", "List the keys that have permits or waiters"},
    {"list", "Read a page of leases"},
    {"count", "Count leases"},
    {"watch", "Stream changes: events `changes` (Changes), then `end` (Error or ListAgain)"},
    {JSON_API_OBSERVE,
     "Follow the lease of a key, or the leader of an election: events `lease` (Owners), then "
     "`end` (Error)"},
};

static json_t *path_of(enum proto_method method, const char *name, bool streams);
static json_t *operation_of(enum proto_method method, const char *name, bool streams);
static json_t *responses_of(enum proto_method method, bool streams);
static json_t *response(const char *description, const char *media_type, json_t *schema);
static json_t *query_of(enum proto_method method);
static json_t *body_of(enum proto_method method);
static json_t *element_of(const struct json_param *array);
static json_t *schema_of(const struct json_param *param);
static bool uses(enum proto_method method, const struct json_param *param);
static bool is_required(enum proto_method method, const struct json_param *param);
static int on_dump(const char *bytes, size_t len, void *ctx);

void openapi_write(struct buf *out)
{
    json_t *paths = json_object();
    for (enum proto_method method = 1; method <= PROTO_METHOD_LAST; method++) {
        const struct proto_method_spec *spec = proto_method_spec(method);
        if (json_api_serves(method)) {
            char path[64];
            (void)snprintf(path, sizeof path, JSON_API_PREFIX "%s", spec->name);
            openapi_set(paths, path,
                        path_of(method, spec->name, spec->handler == PROTO_HANDLER_WATCH));
        }
    }
    openapi_set(paths, JSON_API_PREFIX JSON_API_OBSERVE,
                path_of(PROTO_METHOD_OWNER, JSON_API_OBSERVE, true));
    json_t *schemas = openapi_schemas();
    openapi_set(schemas, "Key", element_of(json_param_find(json_params(), slice_text("keys"))));
    openapi_set(schemas, "Permit",
                element_of(json_param_find(json_params(), slice_text("permits"))));
    json_t *file = json_pack("{ss s{ss ss ss} s[{s[]}] so s{s{s{ss ss}} so}}", "openapi", "3.0.3",
                             "info", "title", "Tenure", "version", "1", "description", ABOUT,
                             "security", "token", "paths", paths, "components", "securitySchemes",
                             "token", "type", "http", "scheme", "bearer", "schemas", schemas);
    CHECK(json_dump_callback(file, on_dump, out, JSON_INDENT(1)) == 0);
    buf_append_u8(out, '\n');
    CHECK(!buf_overflown(out));
    json_decref(file);
}

static json_t *path_of(enum proto_method method, const char *name, bool streams)
{
    json_t *path = json_object();
    bool writes = proto_method_op(method) != 0;
    if (!writes) {
        json_t *get = operation_of(method, name, streams);
        openapi_set(get, "parameters", query_of(method));
        openapi_set(path, "get", get);
    }
    if (!streams) {
        json_t *post = operation_of(method, name, false);
        if (!writes) {
            openapi_set(post, "operationId", json_sprintf("%s_by_post", name));
        }
        openapi_set(post, "requestBody",
                    json_pack("{sb s{s{so}}}", "required", true, "content", "application/json",
                              "schema", body_of(method)));
        openapi_set(path, "post", post);
    }
    return path;
}

static json_t *operation_of(enum proto_method method, const char *name, bool streams)
{
    json_t *operation = json_pack("{ss}", "operationId", name);
    for (size_t i = 0; i < sizeof summaries / sizeof summaries[0]; i++) {
        if (strcmp(summaries[i][0], name) == 0) {
            openapi_set(operation, "summary", json_string(summaries[i][1]));
        }
    }
    openapi_set(operation, "responses", responses_of(method, streams));
    return operation;
}

static json_t *responses_of(enum proto_method method, bool streams)
{
    const char *json = "application/json";
    enum proto_shape shape = proto_method_spec(method)->shape;
    const char *result = openapi_schema_of(shape);
    json_t *all = json_object();
    openapi_set(all, "200",
                streams
                    ? response("Server-sent events.", "text/event-stream", openapi_type("string"))
                    : response("Done.", json, openapi_type(result)));
    if (shape == PROTO_SHAPE_LIST_AGAIN) {
        openapi_set(all, "410", response("The changes are gone.", json, openapi_type(result)));
    }
    const char *failure = shape == PROTO_SHAPE_OUTCOMES ? "OutcomesOrError" : "Error";
    if (shape == PROTO_SHAPE_OUTCOMES) {
        openapi_set(all, "409", response("A key was refused.", json, openapi_type(result)));
    }
    openapi_set(all, "503", response("Not done; try again.", json, openapi_type(failure)));
    if (proto_method_op(method) != 0) {
        openapi_set(all, "520", response("May have been done.", json, openapi_type(failure)));
    }
    openapi_set(all, "default", response("Not done.", json, openapi_type("Error")));
    return all;
}

static json_t *response(const char *description, const char *media_type, json_t *schema)
{
    return json_pack("{ss s{s{so}}}", "description", description, "content", media_type, "schema",
                     schema);
}

static json_t *query_of(enum proto_method method)
{
    json_t *query = json_array();
    for (const struct json_param *param = json_params(); param->name != nullptr; param++) {
        if (uses(method, param) && param->type != JSON_PARAM_TYPE_ARRAY) {
            json_t *one = json_pack("{ss ss sb so}", "name", param->name, "in", "query", "required",
                                    param->id == PROTO_PARAM_KEY, "schema", schema_of(param));
            CHECK(json_array_append_new(query, one) == 0);
        }
    }
    return query;
}

static json_t *body_of(enum proto_method method)
{
    json_t *body =
        json_pack("{ss sb s{}}", "type", "object", "additionalProperties", false, "properties");
    for (const struct json_param *param = json_params(); param->name != nullptr; param++) {
        if (uses(method, param)) {
            openapi_set(json_object_get(body, "properties"), param->name, schema_of(param));
            if (is_required(method, param)) {
                openapi_append(body, "required", json_string(param->name));
            }
        }
    }
    return body;
}

/* Returns the schema of the objects in the parameter `array`. */
static json_t *element_of(const struct json_param *array)
{
    json_t *element = json_pack("{ss sb s[s] s{}}", "type", "object", "additionalProperties", false,
                                "required", "key", "properties");
    for (const struct json_param *param = json_params_of_element(array); param->name != nullptr;
         param++) {
        openapi_set(json_object_get(element, "properties"), param->name, schema_of(param));
    }
    return element;
}

static json_t *schema_of(const struct json_param *param)
{
    static const char *const types[] = {
        [JSON_PARAM_TYPE_TEXT] = "string",    [JSON_PARAM_TYPE_NUMBER] = "integer",
        [JSON_PARAM_TYPE_FLAG] = "boolean",   [JSON_PARAM_TYPE_DIGITS] = "digits",
        [JSON_PARAM_TYPE_BASE64] = "base64",  [JSON_PARAM_TYPE_HEX] = "string",
        [JSON_PARAM_TYPE_ARRAY] = "[]Permit",
    };
    json_t *schema =
        openapi_type(param->id == PROTO_PARAM_KEYS ? "[]TextOrKey" : types[param->type]);
    openapi_set(schema, "description", json_string(param->description));
    return schema;
}

static bool uses(enum proto_method method, const struct json_param *param)
{
    enum op_kind op = proto_method_op(method);
    return proto_method_takes(method, param->id) &&
           (op == 0 || param->op_fields == 0 || (op_spec(op)->fields & param->op_fields) != 0);
}

/* True if a body must have this parameter, which the method uses. */
static bool is_required(enum proto_method method, const struct json_param *param)
{
    if (param->id == PROTO_PARAM_INDEX) {
        return json_params_need_index(method);
    }
    if (param->id == PROTO_PARAM_KEY) {
        return !uses(method, json_param_find(json_params(), slice_text("keys")));
    }
    return proto_method_op(method) != 0 &&
           (param->id == PROTO_PARAM_OWNER || param->id == PROTO_PARAM_TTL_MS);
}

static int on_dump(const char *bytes, size_t len, void *ctx)
{
    return buf_write_cb(ctx, bytes, len);
}
