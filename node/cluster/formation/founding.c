/* See the header. */
#include "node/cluster/formation/founding.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "node/os/wall_clock.h"

#define FILE_NAME "charter"

#define WHY_CLOCK       "this node's wall clock is earlier than this build's date"
#define WHY_UNWRITTEN   "this node can't write to its data directory"
#define WHY_CREDENTIALS "the credentials that this node was sent are unusable"

_Static_assert(MUSTER_SEATS_MAX == REPLICA_FOUNDERS_MAX, "every founder votes");

struct founding {
    struct context *context;
    struct address_book *book;
    struct keyring *keyring;
    struct credentials *credentials; /* the keyring's */
    struct buf file;
    struct charter charter; /* borrows from `file` */
};

static int compare_seats(const void *one, const void *other);
static bool take_trust(struct founding *founding, struct slice text);
static void learn_seat(struct founding *founding, const struct charter_seat *seat);
static const char *conclude_entry(struct founding *founding, enum status status);
static void forget_charter(struct founding *founding);

struct founding *founding_create(struct context *context, struct address_book *book,
                                 struct keyring *keyring)
{
    struct founding *founding = xmalloc(sizeof *founding);
    *founding = (struct founding){.context = context,
                                  .book = book,
                                  .keyring = keyring,
                                  .credentials = keyring_credentials(keyring)};
    buf_init(&founding->file, CHARTER_LEN_MAX);
    return founding;
}

void founding_destroy(struct founding *founding)
{
    credentials_wipe(&founding->file);
    free(founding);
}

enum status founding_open(struct founding *founding, char *out_why, size_t why_len)
{
    struct replica_view view;
    replica_view(founding->context->replica, &view);
    if (view.state != REPLICA_STATE_EMPTY) {
        forget_charter(founding);
        return STATUS_OK;
    }
    char path[CONTEXT_PATH_LEN];
    context_path(founding->context, FILE_NAME, path);
    bool absent = false;
    CHECK(buf_reserve(&founding->file, CHARTER_LEN_MAX) != NULL); /* one copy, to be wiped */
    enum status st = atomic_file_read(path, &founding->file, &absent);
    if (st != STATUS_OK && !absent && !buf_overflown(&founding->file)) {
        (void)snprintf(out_why, why_len, "%s: %s", path, strerror(errno));
        return st;
    }
    /* Raft has never run here, so a damaged charter is no worse than an emptied disk. */
    if (st == STATUS_OK) {
        st = charter_file_decode(buf_slice(&founding->file), &founding->charter);
    }
    struct muster_pledge pledge = charter_pledge(&founding->charter);
    if (st != STATUS_OK ||
        !muster_pledge_names(&pledge, credentials_node_id(founding->credentials))) {
        forget_charter(founding);
        credentials_deinit(founding->credentials);
        credentials_init(founding->credentials);
    }
    return STATUS_OK;
}

const struct charter *founding_charter(const struct founding *founding)
{
    return &founding->charter;
}

const char *founding_draft(struct founding *founding, const struct charter_seat *seats,
                           unsigned count)
{
    CHECK(count >= 1 && count <= MUSTER_SEATS_MAX);
    struct charter charter = {.count = count};
    if (getrandom(&charter.identity, sizeof charter.identity, 0) !=
        (ssize_t)sizeof charter.identity) {
        return "the kernel gave no random bytes";
    }
    charter.identity.generation = 1;
    memcpy(charter.seats, seats, count * sizeof seats[0]);
    qsort(charter.seats, count, sizeof seats[0], compare_seats);

    struct certificate_subject subject = {.node_id = seats[0].id};
    memcpy(subject.cluster_id, charter.identity.id, CLUSTER_ID_LEN);
    struct credentials drawn;
    struct buf text;
    credentials_init(&drawn);
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_found(&drawn, &subject, node_wall_s());
    credentials_write(&drawn, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &text);
    credentials_deinit(&drawn);
    charter.credentials = buf_slice(&text);
    const char *why = founding_pledge(founding, &charter);
    credentials_wipe(&text);
    return why;
}

static int compare_seats(const void *one, const void *other)
{
    uint64_t one_id = ((const struct charter_seat *)one)->id;
    uint64_t other_id = ((const struct charter_seat *)other)->id;
    return one_id < other_id ? -1 : one_id > other_id ? 1 : 0;
}

/* The key first: the charter names this node by it. A node that could not start does not pledge. */
const char *founding_pledge(struct founding *founding, const struct charter *charter)
{
    if (token_floor_now() == 0) {
        return WHY_CLOCK;
    }
    char path[CONTEXT_PATH_LEN];
    context_path(founding->context, FILE_NAME, path);
    struct buf file;
    buf_init(&file, CHARTER_LEN_MAX);
    CHECK(buf_reserve(&file, CHARTER_LEN_MAX) != NULL); /* one copy, to be wiped */
    charter_file_encode(charter, &file);
    if (buf_overflown(&file) || !keyring_save_now(founding->keyring) ||
        atomic_file_replace(path, buf_slice(&file)) != 0) {
        credentials_wipe(&file);
        return WHY_UNWRITTEN;
    }
    credentials_wipe(&founding->file);
    founding->file = file;
    enum status st = charter_file_decode(buf_slice(&file), &founding->charter);
    CHECK(st == STATUS_OK);
    return NULL;
}

/* Every founder has the CA's key, and signs its own certificate. */
const char *founding_start(struct founding *founding, const struct charter *charter)
{
    uint64_t token_floor = token_floor_now();
    if (token_floor == 0) {
        return WHY_CLOCK;
    }
    struct credentials *credentials = founding->credentials;
    struct certificate_subject self = {.node_id = credentials_node_id(credentials)};
    memcpy(self.cluster_id, charter->identity.id, CLUSTER_ID_LEN);
    struct buf request;
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    credentials_request(credentials, &request);
    bool good = take_trust(founding, charter->credentials) &&
                credentials_sign(credentials, buf_slice(&request), &self, node_wall_s(),
                                 &credentials->certificate) == STATUS_OK;
    buf_deinit(&request);
    if (!good) {
        return WHY_CREDENTIALS;
    }
    if (!keyring_save_now(founding->keyring)) {
        return WHY_UNWRITTEN;
    }
    struct replica_founders founders = {.count = charter->count};
    for (unsigned i = 0; i < charter->count; i++) {
        founders.ids[i] = charter->seats[i].id;
        if (charter->seats[i].id != self.node_id) {
            learn_seat(founding, &charter->seats[i]);
        }
    }
    address_book_save_now(founding->book);
    return conclude_entry(founding,
                          replica_found_together(founding->context->replica, &charter->identity,
                                                 self.node_id, &founders, token_floor));
}

const char *founding_join(struct founding *founding, const struct charter_report *report)
{
    struct credentials *credentials = founding->credentials;
    uint64_t node_id = credentials_node_id(credentials);
    const struct cluster_identity *identity = &report->charter.identity;
    struct certificate_about about;
    if (certificate_read(report->certificate, &about) != STATUS_OK || about.node_id != node_id ||
        memcmp(about.cluster_id, identity->id, CLUSTER_ID_LEN) != 0 ||
        !certificate_has_key(report->certificate, buf_slice(&credentials->key)) ||
        !take_trust(founding, report->charter.credentials)) {
        return WHY_CREDENTIALS;
    }
    buf_append(&credentials->certificate, report->certificate.base, report->certificate.len);
    if (!keyring_save_now(founding->keyring)) {
        return WHY_UNWRITTEN;
    }
    learn_seat(founding, &report->self);
    address_book_save_now(founding->book);
    return conclude_entry(founding,
                          replica_join_cluster(founding->context->replica, identity, node_id));
}

/* Keeps nothing but the node's key of what it had. */
static bool take_trust(struct founding *founding, struct slice text)
{
    struct credentials theirs;
    credentials_init(&theirs);
    credentials_forget_cluster(founding->credentials);
    bool good = credentials_read(text, &theirs) == STATUS_OK && theirs.trust_version > 0 &&
                credentials_take(founding->credentials, &theirs);
    credentials_deinit(&theirs);
    return good;
}

/* With its name: a founder may be emptied before it ever gossips, and its successor has to find the
 * seat. */
static void learn_seat(struct founding *founding, const struct charter_seat *seat)
{
    if (seat->address[0] == '\0') {
        return;
    }
    struct member_about about = {0};
    memcpy(about.name, seat->name, sizeof about.name);
    address_book_learn(founding->book, seat->id, seat->address, true);
    peer_table_describe(address_book_peers(founding->book), seat->id, &about, 0);
}

static const char *conclude_entry(struct founding *founding, enum status status)
{
    if (status != STATUS_OK) {
        return status == STATUS_INVALID ? WHY_CREDENTIALS : WHY_UNWRITTEN;
    }
    forget_charter(founding);
    keyring_use(founding->keyring);
    return NULL;
}

/* It holds the CA's key, which a rotation would not replace there. */
static void forget_charter(struct founding *founding)
{
    char path[CONTEXT_PATH_LEN];
    context_path(founding->context, FILE_NAME, path);
    (void)unlink(path); /* tried again with each start */
    credentials_wipe(&founding->file);
    buf_init(&founding->file, CHARTER_LEN_MAX);
    founding->charter = (struct charter){0};
}
