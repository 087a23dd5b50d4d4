/* Tenure: calls of administrators, on the cluster and on whole namespaces. Root and the node's own
 * user may make them; everybody else is DENIED, except for members and cluster_settings. */
#ifndef CLIENT_TENURE_ADMIN_H_
#define CLIENT_TENURE_ADMIN_H_

#include "tenure.h"

#ifdef __cplusplus
extern "C" {
#endif

/* One of those that tenure_cluster_settings shows. */
struct tenure_setting {
    const char *name;
    uint64_t value;
};

/* Zero is "not given" for every member. */
struct tenure_cluster_call {
    uint64_t deadline_ms; /* the client's */
    uint64_t voters;      /* init: voters wanted, 1, 3 or 5 */
    bool has_token_floor; /* init: tokens start at least here */
    uint64_t token_floor;
    const char *ca_cert; /* init: certificate and key, in PEM, of an authority that there is */
    const char *ca_key;
    uint64_t node_id; /* transfer: who shall lead; 0: whoever is best. remove, replace: whom */
    bool force;       /* remove: below */
    bool dry_run;     /* transfer .. leave: only say what would be done */
    const struct tenure_setting *settings; /* set */
    size_t setting_count;
    uint64_t uses;      /* invite: how many nodes it lets in, 1..1024; 0: one */
    uint64_t ttl_ms;    /* invite: for how long, 1 s .. 30 days; 0: 1 h */
    uint64_t invite_id; /* revoke */
    uint64_t snapshot;  /* snapshot: the field of that name in the first reply; 0: begin */
    uint64_t offset;    /* snapshot: how many bytes are here already */
};

/* Make a cluster of this node alone. Succeeds when it is on the node's disk, and again on a node
 * that is in a cluster. UNKNOWN: it has begun and goes on as it was asked for first; ask again. */
TENURE_API enum tenure_error tenure_cluster_init(struct tenure_client *client,
                                                 const struct tenure_cluster_call *call,
                                                 struct tenure_reply **out_reply,
                                                 struct tenure_failure *out_failure);

/* The next four go to whoever leads, from any node. They succeed when it is done, with a sentence
 * that says what was done in the field `text`, or with `dry_run` what would be. INVALID names the
 * rule that the member breaks, UNAVAILABLE what stands against it now. UNKNOWN: it has begun; ask
 * again. Give them time: a standby may have to take a vote over first.
 *
 * Hand leadership over. */
TENURE_API enum tenure_error tenure_cluster_transfer(struct tenure_client *client,
                                                     const struct tenure_cluster_call *call,
                                                     struct tenure_reply **out_reply,
                                                     struct tenure_failure *out_failure);

/* Take a member out that is gone, for good: its id never comes back, and if it does run somewhere
 * it stops. With `force` also one that is there, or without which fewer voters remain than a
 * majority of the design. */
TENURE_API enum tenure_error tenure_cluster_remove(struct tenure_client *client,
                                                   const struct tenure_cluster_call *call,
                                                   struct tenure_reply **out_reply,
                                                   struct tenure_failure *out_failure);

/* Let a standby vote in the place of a voter that is gone. */
TENURE_API enum tenure_error tenure_cluster_replace(struct tenure_client *client,
                                                    const struct tenure_cluster_call *call,
                                                    struct tenure_reply **out_reply,
                                                    struct tenure_failure *out_failure);

/* Take the node out that is asked; it stops afterwards. */
TENURE_API enum tenure_error tenure_cluster_leave(struct tenure_client *client,
                                                  const struct tenure_cluster_call *call,
                                                  struct tenure_reply **out_reply,
                                                  struct tenure_failure *out_failure);

/* The design of the cluster and the limits of its table, as fields. */
TENURE_API enum tenure_error tenure_cluster_settings(struct tenure_client *client,
                                                     const struct tenure_cluster_call *call,
                                                     struct tenure_reply **out_reply,
                                                     struct tenure_failure *out_failure);

/* Change all settings that are named, or none: INVALID says which one breaks which rule. */
TENURE_API enum tenure_error tenure_cluster_set(struct tenure_client *client,
                                                const struct tenure_cluster_call *call,
                                                struct tenure_reply **out_reply,
                                                struct tenure_failure *out_failure);

/* Let new nodes in. The field `join_token` is a secret that each of them is started with; nobody
 * can ask for it again. */
TENURE_API enum tenure_error tenure_cluster_invite(struct tenure_client *client,
                                                   const struct tenure_cluster_call *call,
                                                   struct tenure_reply **out_reply,
                                                   struct tenure_failure *out_failure);

/* The same for any number of ephemeral nodes and no others, until it is revoked: `uses` and
 * `ttl_ms` must be 0. Ask a voter or a standby. */
TENURE_API enum tenure_error tenure_cluster_invite_ephemeral(struct tenure_client *client,
                                                             const struct tenure_cluster_call *call,
                                                             struct tenure_reply **out_reply,
                                                             struct tenure_failure *out_failure);

/* The invitations that there are: row_len fields each, without the token. */
TENURE_API enum tenure_error tenure_cluster_invites(struct tenure_client *client,
                                                    const struct tenure_cluster_call *call,
                                                    struct tenure_reply **out_reply,
                                                    struct tenure_failure *out_failure);

/* End an invitation; `count` is 0 where there is none of that id. Who has joined by it stays. */
TENURE_API enum tenure_error tenure_cluster_revoke(struct tenure_client *client,
                                                   const struct tenure_cluster_call *call,
                                                   struct tenure_reply **out_reply,
                                                   struct tenure_failure *out_failure);

/* The next part of a snapshot: the whole table at one moment, with everything in it that was
 * answered before the first part was asked for. Its bytes, joined, are the snapshot file; the field
 * `bytes` says how many there are. A node keeps it for some seconds between two parts. */
TENURE_API enum tenure_error tenure_snapshot(struct tenure_client *client,
                                             const struct tenure_cluster_call *call,
                                             struct tenure_reply **out_reply,
                                             struct tenure_failure *out_failure);

/* Give gossip another key. Succeeds when every member that is there has it and the old one counts
 * no more; who is away gets it with its first link. UNKNOWN: it has begun and goes on; ask again.
 */
TENURE_API enum tenure_error tenure_cluster_rotate_keys(struct tenure_client *client,
                                                        const struct tenure_cluster_call *call,
                                                        struct tenure_reply **out_reply,
                                                        struct tenure_failure *out_failure);

/* Give certificates another authority. Succeeds when every member has a certificate of the new one
 * and the old one counts no more; who is away is waited for. UNKNOWN: it has begun and goes on;
 * UNAVAILABLE: so does the last change. */
TENURE_API enum tenure_error tenure_cluster_rotate_authority(struct tenure_client *client,
                                                             const struct tenure_cluster_call *call,
                                                             struct tenure_reply **out_reply,
                                                             struct tenure_failure *out_failure);

TENURE_CALL(members);

/* End every lease of a namespace, markers too. */
TENURE_CALL(purge);

#ifdef __cplusplus
}
#endif

#endif
