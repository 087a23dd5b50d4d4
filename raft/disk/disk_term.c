/* Writes the term and the vote together, in the thread pool.
 *
 * Libraft's own functions each sync a file on the calling thread. Here set_term only notes the
 * term, and set_vote writes both. Once the node runs, it starts that in the pool and answers
 * RAFT_BUSY. The guard repeats the calls until it gets the result (guard_term.c). Only these
 * functions use libraft's copy of the term and the vote. */
#include <string.h>

#include "fsm/base/list.h"
#include "raft/disk/disk_internal.h"

/* A copy of libraft's private struct uvMetadata. */
struct metadata {
    unsigned long long version;
    raft_term term;
    raft_id vote;
};

/* The vote that this thread's call of libraft's set_term must store; 0 outside such a call. */
static thread_local raft_id added_vote;

/* The linker redirects libraft's write of the metadata file here (`--wrap`). */
int on_store_metadata(void *uv, struct metadata *metadata) __asm__("__wrap_uvMetadataStore");
int real_store_metadata(void *uv, struct metadata *metadata) __asm__("__real_uvMetadataStore");

[[gnu::used]] int on_store_metadata(void *uv, struct metadata *metadata)
{
    metadata->vote = added_vote != 0 ? added_vote : metadata->vote;
    added_vote = 0;
    int code = real_store_metadata(uv, metadata);
    /* Libraft writes two files in turn, and creating one costs a second sync. So a joining node
     * creates both now, and not during its first election. A bootstrap, in term 1, must not: fsck
     * knows an unfinished one by its single file. */
    if (code == 0 && metadata->version == 1 && metadata->term > 1) {
        metadata->version++;
        code = real_store_metadata(uv, metadata);
    }
    return code;
}

static void on_work(uv_work_t *work)
{
    struct disk *disk = CONTAINER_OF(work, struct disk, term.work);
    added_vote = disk->term.vote;
    disk->term.code = disk->raft_set_term(&disk->io, disk->term.term);
    if (disk->term.code != 0) {
        memcpy(disk->term.errmsg, disk->io.errmsg, sizeof disk->term.errmsg);
    }
    CHECK(added_vote == 0); /* a build without the redirection would lose votes */
}

static void on_work_done(uv_work_t *work, int)
{
    struct disk *disk = CONTAINER_OF(work, struct disk, term.work);
    disk->term.ticket = 0;
    disk->on_pool_done(disk);
}

static int set_term(struct raft_io *io, raft_term term)
{
    CONTAINER_OF(io, struct disk, io)->next_term = term;
    return 0;
}

/* Returns libraft's result, or RAFT_BUSY until there is one. A write whose values are no longer
 * wanted runs to its end, and only its failure is reported. */
static int set_vote(struct raft_io *io, raft_id vote)
{
    struct disk *disk = CONTAINER_OF(io, struct disk, io);
    struct term_write *write = &disk->term;
    if (write->ticket != 0) {
        return RAFT_BUSY;
    }
    if (write->code != 0) {
        memcpy(io->errmsg, write->errmsg, sizeof io->errmsg);
        return write->code;
    }
    if (write->term == disk->next_term && write->vote == vote) {
        return 0;
    }
    write->term = disk->next_term;
    write->vote = vote;
    if (!atomic_load(&disk->runs)) {
        on_work(&write->work);
        return write->code;
    }
    write->ticket = ++disk->ticket;
    CHECK(uv_queue_work(disk->loop, &write->work, on_work, on_work_done) == 0);
    return RAFT_BUSY;
}

void disk_term_init(struct disk *disk)
{
    disk->raft_set_term = disk->io.set_term;
    disk->io.set_term = set_term;
    disk->io.set_vote = set_vote;
}
