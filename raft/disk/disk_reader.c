/* A reader has at most one job in the pool. While that runs, the loop leaves the piece alone. */
#include "raft/disk/disk_reader.h"

#include <errno.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/list.h"
#include "fsm/base/units.h"
#include "raft/disk/disk_internal.h"

struct disk_reader {
    uv_work_t work;
    struct disk *disk;
    int fd;
    size_t file_len;
    bool is_reading;
    bool is_destroyed;
    int error; /* The errno of the read that failed, or 0. */
    size_t piece_offset;
    size_t piece_len;
    uint8_t piece[DISK_READER_PIECE_LEN];
};

int disk_read_all(int fd, uint8_t *out_bytes, size_t len, size_t offset)
{
    for (size_t done = 0; done < len;) {
        ssize_t got = pread(fd, out_bytes + done, len - done, (off_t)(offset + done));
        if (got > 0) {
            done += (size_t)got;
        } else if (got == 0 || errno != EINTR) {
            return got == 0 ? ENODATA : errno;
        }
    }
    return 0;
}

struct disk_reader *disk_reader_create(struct disk *disk, int fd, size_t len)
{
    struct disk_reader *reader = xcalloc(1, sizeof *reader);
    reader->disk = disk;
    reader->fd = fd;
    reader->file_len = len;
    disk->reader_count++;
    return reader;
}

/* The last close of a removed file frees its blocks, and so waits for the disk. */
static void on_close_work(uv_work_t *work)
{
    (void)close(CONTAINER_OF(work, struct disk_reader, work)->fd);
}

static void on_close_done(uv_work_t *work, int)
{
    struct disk_reader *reader = CONTAINER_OF(work, struct disk_reader, work);
    struct disk *disk = reader->disk;
    free(reader);
    disk->reader_count--;
    disk->on_pool_done(disk);
}

void disk_reader_destroy(struct disk_reader *reader)
{
    if (reader == nullptr) {
        return;
    }
    reader->is_destroyed = true;
    if (!reader->is_reading) {
        CHECK(uv_queue_work(reader->disk->loop, &reader->work, on_close_work, on_close_done) == 0);
    }
}

static void on_read_work(uv_work_t *work)
{
    struct disk_reader *reader = CONTAINER_OF(work, struct disk_reader, work);
    reader->error =
        disk_read_all(reader->fd, reader->piece, reader->piece_len, reader->piece_offset);
}

static void on_read_done(uv_work_t *work, int)
{
    struct disk_reader *reader = CONTAINER_OF(work, struct disk_reader, work);
    reader->is_reading = false;
    if (reader->is_destroyed) {
        disk_reader_destroy(reader);
    }
}

enum status disk_reader_get(struct disk_reader *reader, size_t offset, size_t len,
                            const uint8_t **out_bytes)
{
    CHECK(len <= DISK_READER_PIECE_LEN && offset + len <= reader->file_len);
    if (reader->is_reading) {
        return STATUS_BUSY;
    }
    if (reader->error != 0) {
        return STATUS_IO;
    }
    if (offset >= reader->piece_offset &&
        offset + len <= reader->piece_offset + reader->piece_len) {
        *out_bytes = reader->piece + (offset - reader->piece_offset);
        return STATUS_OK;
    }
    reader->piece_offset = offset;
    reader->piece_len = (size_t)min_u64(DISK_READER_PIECE_LEN, reader->file_len - offset);
    reader->is_reading = true;
    CHECK(uv_queue_work(reader->disk->loop, &reader->work, on_read_work, on_read_done) == 0);
    return STATUS_BUSY;
}
