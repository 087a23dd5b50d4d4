/* Reading a file in pieces, as for a snapshot that is sent. */
#include "raft/disk/disk_reader.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

#define FILE_LEN  (2 * DISK_READER_PIECE_LEN + 1000)
#define CHUNK_LEN 600u

static enum status await_chunk(struct disk_bed *node, struct disk_reader *reader, size_t offset,
                               const uint8_t **out_bytes)
{
    enum status status;
    while ((status = disk_reader_get(reader, offset, CHUNK_LEN, out_bytes)) == STATUS_BUSY) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    return status;
}

UNIT_WITH(test_disk_reader__reads_a_removed_file_and_reports_a_short_one, bed_make_dir,
          bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    uint8_t *content = xmalloc(FILE_LEN);
    for (size_t at = 0; at < FILE_LEN; at++) {
        content[at] = (uint8_t)(at % 251);
    }
    char path[128];
    bed_path(node->dir, "sent", path);
    bed_file_write(node->dir, "sent", content, FILE_LEN);
    int fd = open(path, O_RDWR | O_CLOEXEC);
    assert_int_equal(unlink(path), 0);
    struct disk_reader *reader = disk_reader_create(node->disk, fd, FILE_LEN);

    const uint8_t *bytes = nullptr;
    const size_t offsets[] = {0, 777, DISK_READER_PIECE_LEN - 1, FILE_LEN - CHUNK_LEN, 5};
    for (size_t i = 0; i < sizeof offsets / sizeof offsets[0]; i++) {
        assert_int_equal(await_chunk(node, reader, offsets[i], &bytes), STATUS_OK);
        assert_memory_equal(bytes, content + offsets[i], CHUNK_LEN);
    }
    assert_int_equal(ftruncate(fd, FILE_LEN - 1), 0);
    assert_int_equal(await_chunk(node, reader, FILE_LEN - CHUNK_LEN, &bytes), STATUS_IO);
    disk_reader_destroy(reader);

    /* The close of the disk waits for a reader that is destroyed during a read. */
    reader = disk_reader_create(node->disk, open("/dev/zero", O_RDONLY | O_CLOEXEC), FILE_LEN);
    assert_int_equal(disk_reader_get(reader, 0, CHUNK_LEN, &bytes), STATUS_BUSY);
    disk_reader_destroy(reader);
    bed_stop(node);
    bed_destroy(node);
    free(content);
}
