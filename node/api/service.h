/* The service behind the local API: messages of clients -> calls of the dispatcher or questions to
 * the node, and their replies back.
 *
 * It checks what a caller may do (administrators are root and the node's own user, by the socket's
 * peer credentials), what a request may contain, and keeps each call's bytes until it is
 * answered or its connection is gone. One reply per call. */
#ifndef NODE_API_SERVICE_H_
#define NODE_API_SERVICE_H_

#include "node/api/api.h"
#include "node/api/fields.h"
#include "node/dispatch/dispatch.h"
#include "node/os/loop.h"

struct service;

/* The end of what a node was asked to do. `text`, which may be NULL, is valid during the call: a
 * sentence about it, or the rule that the named node breaks. */
typedef void (*service_later_cb)(void *call, enum status status, const char *text);

/* A part of a snapshot; the bytes are valid until the loop turns. */
struct service_part {
    uint64_t snapshot; /* its number */
    bool pending;      /* it is not complete, and only its number is set: ask again with that */
    uint64_t snapshot_len;
    uint64_t index;
    uint64_t clock_ms;
    struct slice bytes;
};

/* What the service asks of the node as a whole. */
struct service_node {
    void *ctx;
    void (*status)(void *ctx, struct fields *out_fields);
    void (*metrics)(void *ctx, struct fields *out_fields);

    /* Rows of equal length; the length of one in *out_row_len. */
    void (*members)(void *ctx, struct fields *out_fields, uint32_t *out_row_len);
    void (*hello)(void *ctx, struct fields *out_fields);

    /* Make a cluster of one: OK once its birth is applied, also for a node that is in a cluster
     * already, whose text says so; UNKNOWN: begun, and the end is not known. `cb` once and later,
     * unless the status is not OK: then why, in *out_detail (static or living as long as the node).
     */
    enum status (*cluster_init)(void *ctx, const struct proto_request *request,
                                const char **out_detail, service_later_cb cb, void *call);

    /* Draw a secret and compose the word that a newcomer joins with (node/net/tls/join_token.h): of
     * the secret, the fingerprint of the cluster's authority and addresses of members. Appends the
     * text to an empty buffer and says the secret's hash, which is all that the cluster keeps.
     * NO_TLS: this cluster has nothing that a newcomer could know it by; what to do instead is in
     * *out_detail (static). UNINITIALISED: there is none yet. */
    enum status (*join_token)(void *ctx, bool ephemeral, uint8_t out_hash[INVITE_HASH_LEN],
                              struct buf *out_text, const char **out_detail);

    /* Give gossip another key; `cb` once and later, when every member has it, unless the status is
     * not OK: then why, in *out_detail (static). */
    enum status (*rotate_keys)(void *ctx, const char **out_detail, service_later_cb cb, void *call);

    /* The same with the authority that signs certificates; members that are away count, too.
     * HINDERED: the last change is not over. */
    enum status (*rotate_ca)(void *ctx, const char **out_detail, service_later_cb cb, void *call);

    /* Unix time, by which invitations end. */
    uint64_t (*wall_s)(void *ctx);

    /* Have something done to a member, by whoever leads; `cb` once and later, unless the status is
     * not OK. INVALID: that can't be asked of this member. */
    enum status (*reconfigure)(void *ctx, const struct reconfig_request *order,
                               uint64_t deadline_ns, service_later_cb cb, void *call);

    /* The part at the request's offset. Without a number: the first of a new one, of a table that
     * has reached `index`. INVALID: that one is not kept, or there is no such table here. BUSY:
     * another one is being fetched. */
    enum status (*snapshot)(void *ctx, const struct proto_request *request, uint64_t index,
                            struct service_part *out_part);
};

struct service_config {
    struct loop *loop;
    struct dispatch *dispatch;
    struct service_node node;
    uint32_t admin_uid; /* beside root */
    bool ephemeral;     /* this node: no caller is an administrator of the cluster */
};

struct service *service_create(const struct service_config *config);

/* The callbacks to open the API with. */
struct api_callbacks service_api_callbacks(struct service *service);
void service_set_api(struct service *service, struct api *api);

/* Only after the API is closed and the dispatcher is drained. */
void service_destroy(struct service *service);

struct service_stats {
    uint64_t calls;
    uint64_t invalid;
    uint64_t denied;
    struct histogram durations; /* of lease calls that were taken and did not ask to wait */
    uint64_t in_flight;         /* gauge */
    uint64_t owners_shared;     /* gauge; see shared_owners.h */
    const char *owner_shared;   /* one of them, or ""; borrowed until the next message */
};
void service_stats(const struct service *service, struct service_stats *out_stats);

#endif
