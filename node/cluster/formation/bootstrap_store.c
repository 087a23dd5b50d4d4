/* Writes each step of a bootstrap to the data directory. */
#include "node/cluster/formation/bootstrap_store.h"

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

static_assert(BOOTSTRAP_MEMBERS_MAX == REPLICA_INITIAL_VOTERS_MAX, "every listed node votes");

struct bootstrap_store {
    struct context *context;
    struct address_book *book;
    struct keyring *keyring;
    struct credentials *credentials; /* borrowed from the keyring */
    struct buf file;
    /* The decoded bootstrap record. Its slices point into the buffer `file`, the bytes on disk. */
    struct bootstrap_record record;
};

static int compare_members(const void *one, const void *other);
static bool take_trust(struct bootstrap_store *store, struct slice text);
static void learn_member(struct bootstrap_store *store, const struct bootstrap_member *member);
static const char *conclude_entry(struct bootstrap_store *store, enum status status);
static void forget_record(struct bootstrap_store *store);

struct bootstrap_store *bootstrap_store_create(struct context *context, struct address_book *book,
                                               struct keyring *keyring)
{
    struct bootstrap_store *store = xmalloc(sizeof *store);
    *store = (struct bootstrap_store){.context = context,
                                      .book = book,
                                      .keyring = keyring,
                                      .credentials = keyring_credentials(keyring)};
    buf_init(&store->file, BOOTSTRAP_RECORD_LEN_MAX);
    return store;
}

void bootstrap_store_destroy(struct bootstrap_store *store)
{
    credentials_wipe(&store->file);
    free(store);
}

enum status bootstrap_store_open(struct bootstrap_store *store, char *out_why, size_t why_len)
{
    struct replica_view view;
    replica_view(store->context->replica, &view);
    if (view.state != REPLICA_STATE_EMPTY) {
        forget_record(store);
        return STATUS_OK;
    }
    char path[CONTEXT_PATH_LEN];
    context_path(store->context, FILE_NAME, path);
    bool absent = false;
    CHECK(buf_reserve(&store->file, BOOTSTRAP_RECORD_LEN_MAX) !=
          nullptr); /* one copy, to be wiped */
    enum status st = atomic_file_read(path, &store->file, &absent);
    if (st != STATUS_OK && !absent && !buf_overflown(&store->file)) {
        (void)snprintf(out_why, why_len, "%s: %s", path, strerror(errno));
        return st;
    }
    /* Raft has never run here, so a damaged record is no worse than an emptied disk. */
    if (st == STATUS_OK) {
        st = bootstrap_record_file_decode(buf_slice(&store->file), &store->record);
    }
    struct bootstrap_acceptance acceptance = bootstrap_record_acceptance(&store->record);
    if (st != STATUS_OK ||
        !bootstrap_acceptance_includes(&acceptance, credentials_node_id(store->credentials))) {
        forget_record(store);
        credentials_deinit(store->credentials);
        credentials_init(store->credentials);
    }
    return STATUS_OK;
}

const struct bootstrap_record *bootstrap_store_record(const struct bootstrap_store *store)
{
    return &store->record;
}

const char *bootstrap_store_draft(struct bootstrap_store *store,
                                  const struct bootstrap_member *members, unsigned count)
{
    CHECK(count >= 1 && count <= BOOTSTRAP_MEMBERS_MAX);
    struct bootstrap_record record = {.count = count};
    if (getrandom(&record.identity, sizeof record.identity, 0) != (ssize_t)sizeof record.identity) {
        return "the kernel gave no random bytes";
    }
    record.identity.generation = 1;
    memcpy(record.members, members, count * sizeof members[0]);
    qsort(record.members, count, sizeof members[0], compare_members);

    struct certificate_subject subject = {.node_id = members[0].id};
    memcpy(subject.cluster_id, record.identity.id, CLUSTER_ID_LEN);
    struct credentials drawn;
    struct buf text;
    credentials_init(&drawn);
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_bootstrap(&drawn, &subject, node_wall_s());
    credentials_write(&drawn, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &text);
    credentials_deinit(&drawn);
    record.credentials = buf_slice(&text);
    const char *why = bootstrap_store_accept(store, &record);
    credentials_wipe(&text);
    return why;
}

static int compare_members(const void *one, const void *other)
{
    uint64_t one_id = ((const struct bootstrap_member *)one)->id;
    uint64_t other_id = ((const struct bootstrap_member *)other)->id;
    return one_id < other_id ? -1 : one_id > other_id ? 1 : 0;
}

/* Stores a bootstrap record (a new cluster's id and initial voters) on disk. Returns NULL, or the
 * reason for a failure. The node's key is saved first, because the record names this node by the id
 * derived from that key. A node whose wall clock would not let it start the cluster refuses the
 * record. */
const char *bootstrap_store_accept(struct bootstrap_store *store,
                                   const struct bootstrap_record *record)
{
    if (token_floor_now() == 0) {
        return WHY_CLOCK;
    }
    char path[CONTEXT_PATH_LEN];
    context_path(store->context, FILE_NAME, path);
    struct buf file;
    buf_init(&file, BOOTSTRAP_RECORD_LEN_MAX);
    CHECK(buf_reserve(&file, BOOTSTRAP_RECORD_LEN_MAX) != nullptr); /* one copy, to be wiped */
    bootstrap_record_file_encode(record, &file);
    if (buf_overflown(&file) || !keyring_save_now(store->keyring) ||
        atomic_file_replace(path, buf_slice(&file)) != 0) {
        credentials_wipe(&file);
        return WHY_UNWRITTEN;
    }
    credentials_wipe(&store->file);
    store->file = file;
    enum status st = bootstrap_record_file_decode(buf_slice(&file), &store->record);
    CHECK(st == STATUS_OK);
    return nullptr;
}

/* Starts Raft as one of the record's initial voters. The record holds the CA's key, so this node
 * signs its own certificate. Returns NULL, or the reason for a failure. */
const char *bootstrap_store_start(struct bootstrap_store *store,
                                  const struct bootstrap_record *record)
{
    uint64_t token_floor = token_floor_now();
    if (token_floor == 0) {
        return WHY_CLOCK;
    }
    struct credentials *credentials = store->credentials;
    struct certificate_subject self = {.node_id = credentials_node_id(credentials)};
    memcpy(self.cluster_id, record->identity.id, CLUSTER_ID_LEN);
    struct buf request;
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    credentials_request(credentials, &request);
    bool good = take_trust(store, record->credentials) &&
                credentials_sign(credentials, buf_slice(&request), &self, node_wall_s(),
                                 &credentials->certificate) == STATUS_OK;
    buf_deinit(&request);
    if (!good) {
        return WHY_CREDENTIALS;
    }
    if (!keyring_save_now(store->keyring)) {
        return WHY_UNWRITTEN;
    }
    struct replica_initial_voters initial_voters = {.count = record->count};
    for (unsigned i = 0; i < record->count; i++) {
        initial_voters.ids[i] = record->members[i].id;
        if (record->members[i].id != self.node_id) {
            learn_member(store, &record->members[i]);
        }
    }
    address_book_save_now(store->book);
    return conclude_entry(store,
                          replica_bootstrap_together(store->context->replica, &record->identity,
                                                     self.node_id, &initial_voters, token_floor));
}

const char *bootstrap_store_join(struct bootstrap_store *store,
                                 const struct bootstrap_record_report *report)
{
    struct credentials *credentials = store->credentials;
    uint64_t node_id = credentials_node_id(credentials);
    const struct cluster_identity *identity = &report->record.identity;
    struct certificate_about about;
    if (certificate_read(report->certificate, &about) != STATUS_OK || about.node_id != node_id ||
        memcmp(about.cluster_id, identity->id, CLUSTER_ID_LEN) != 0 ||
        !certificate_has_key(report->certificate, buf_slice(&credentials->key)) ||
        !take_trust(store, report->record.credentials)) {
        return WHY_CREDENTIALS;
    }
    buf_append(&credentials->certificate, report->certificate.base, report->certificate.len);
    if (!keyring_save_now(store->keyring)) {
        return WHY_UNWRITTEN;
    }
    learn_member(store, &report->self);
    address_book_save_now(store->book);
    return conclude_entry(store, replica_join_cluster(store->context->replica, identity, node_id));
}

/* Replaces all credentials but the node's key with those serialized in `text`. Returns false if
 * they are unusable. */
static bool take_trust(struct bootstrap_store *store, struct slice text)
{
    struct credentials theirs;
    credentials_init(&theirs);
    credentials_forget_cluster(store->credentials);
    bool good = credentials_read(text, &theirs) == STATUS_OK && theirs.trust_version > 0 &&
                credentials_take(store->credentials, &theirs);
    credentials_deinit(&theirs);
    return good;
}

/* Adds a member to the address book, including its name. An initial voter may lose its data before
 * it ever gossips, and the node that replaces it finds the old id by that name. */
static void learn_member(struct bootstrap_store *store, const struct bootstrap_member *member)
{
    if (member->address[0] == '\0') {
        return;
    }
    struct member_about about = {0};
    memcpy(about.name, member->name, sizeof about.name);
    address_book_learn(store->book, member->id, member->address, true);
    peer_table_describe(address_book_peers(store->book), member->id, &about, 0);
}

static const char *conclude_entry(struct bootstrap_store *store, enum status status)
{
    if (status != STATUS_OK) {
        return status == STATUS_INVALID ? WHY_CREDENTIALS : WHY_UNWRITTEN;
    }
    forget_record(store);
    keyring_use(store->keyring);
    return nullptr;
}

/* Deletes the file with the bootstrap record. The file holds a copy of the CA's key, which a CA
 * rotation would not replace. */
static void forget_record(struct bootstrap_store *store)
{
    char path[CONTEXT_PATH_LEN];
    context_path(store->context, FILE_NAME, path);
    (void)unlink(path); /* tried again with each start */
    credentials_wipe(&store->file);
    buf_init(&store->file, BOOTSTRAP_RECORD_LEN_MAX);
    store->record = (struct bootstrap_record){0};
}
