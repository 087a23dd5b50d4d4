/* Which methods and parameters of the protocol the JSON API offers, and how a parameter's value is
 * written in JSON. The decoder of requests and the OpenAPI file both follow this. */
#ifndef NODE_API_JSON_JSON_PARAMS_H_
#define NODE_API_JSON_JSON_PARAMS_H_

#include "client/protocol/methods.h"

#define JSON_API_PREFIX  "/v1/"
#define JSON_API_OBSERVE "observe" /* the route that follows one key's lease; it is no method */

enum json_param_type {
    JSON_PARAM_TYPE_TEXT,
    JSON_PARAM_TYPE_NUMBER,
    JSON_PARAM_TYPE_FLAG,
    JSON_PARAM_TYPE_DIGITS, /* a number in a string, because JavaScript rounds above 2^53 */
    JSON_PARAM_TYPE_BASE64, /* bytes in a string */
    JSON_PARAM_TYPE_HEX,    /* bytes in a string that needs no escaping in a URL */
    JSON_PARAM_TYPE_ARRAY,  /* of strings or objects */
};

struct json_param {
    const char *name;
    const char *wire_name; /* its name in the protocol's message */
    enum json_param_type type;
    enum proto_param id;

    /* A write uses the parameter only if its operation has one of these fields (enum op_field). 0
     * means that every method which accepts the parameter uses it. */
    uint32_t op_fields;
    const char *description;
};

/* A table of parameters ends with a row whose name is NULL. These return the table for a request,
 * and for the objects in the array `param`. */
const struct json_param *json_params(void);
const struct json_param *json_params_of_element(const struct json_param *param);

/* Returns the row with this name, or NULL. */
const struct json_param *json_param_find(const struct json_param *table, struct slice name);

/* True for the methods that a role in a namespace allows, which excludes administration. */
bool json_api_serves(enum proto_method method);

/* Returns true if the method must have `index`. Without it the node cannot recognize a release that
 * a proxy has delayed, which would end its owner's newer lease. */
bool json_params_need_index(enum proto_method method);

#endif
