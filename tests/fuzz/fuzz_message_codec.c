/* Fuzz target: messages between replicas (raft/wire/message_codec).
 *
 * Format version and checksum are made right, since a fuzzer would spend its life on them. What
 * decodes must encode to the same bytes again: then nothing in them went unread. A piece of a
 * snapshot goes to a receiver (raft/wire/snapshot_transfer) that waits for a short one. */
#include "raft/wire/message_codec.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "fsm/base/hash.h"
#include "raft/wire/snapshot_transfer.h"

#define AWAITED_LEN 48u

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

/* At the offset that it names, and as the next ones. */
static void try_chunk(struct message_chunk chunk)
{
    struct snapshot_receiver receiver;
    struct message_ack ack;
    struct message begin = {
        .kind = MESSAGE_KIND_SNAPSHOT_BEGIN,
        .transfer = 12,
        .raft = {.type = RAFT_INSTALL_SNAPSHOT, .install_snapshot = {.data = {.len = AWAITED_LEN}}},
    };
    snapshot_receiver_init(&receiver);
    snapshot_receiver_begin(&receiver, &begin, &ack);
    for (unsigned i = 0; i < 4; i++) {
        struct message whole;
        bool answer = false;
        if (snapshot_receiver_chunk(&receiver, &chunk, &whole, &ack, &answer)) {
            CHECK(answer && ack.received == AWAITED_LEN);
            message_release(&whole);
        }
        CHECK(ack.received <= AWAITED_LEN);
        chunk.offset = ack.received;
    }
    snapshot_receiver_stop(&receiver);
}

static void try_message(uint8_t *bytes, size_t len)
{
    struct message message;
    if (message_decode(slice_from(bytes, len), &message) != STATUS_OK) {
        return;
    }
    struct buf again;
    buf_init(&again, MESSAGE_PEER_LEN_MAX);
    message_encode(&message, &again);
    CHECK(slice_equal(buf_slice(&again), slice_from(bytes, len)));
    buf_deinit(&again);
    if (message.kind == MESSAGE_KIND_SNAPSHOT_CHUNK) {
        try_chunk(message.chunk);
    }
    message_release(&message);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    /* Exactly as long as the input, so that a sanitizer sees a read behind it. */
    uint8_t *bytes = malloc(len > 0 ? len : 1);
    CHECK(bytes != nullptr);
    if (len > 0) {
        memcpy(bytes, data, len);
    }
    try_message(bytes, len);
    if (len >= 8) {
        bytes[0] = MESSAGE_FORMAT_VERSION;
        uint32_t crc = crc32c(crc32c(0, bytes, 4), bytes + 8, len - 8);
        for (unsigned i = 0; i < 4; i++) {
            bytes[4 + i] = (uint8_t)(crc >> (8 * i));
        }
        try_message(bytes, len);
    }
    free(bytes);
    return 0;
}
