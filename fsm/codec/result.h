/* Encodes and decodes the results of commands.
 *
 * The state machine stores the encoded result of each unconfirmed command, and the leader sends it
 * back for a forwarded command. The node that received the request decodes it once, to reply to its
 * client. */
#ifndef FSM_CODEC_RESULT_H_
#define FSM_CODEC_RESULT_H_

#include "fsm/base/buf.h"
#include "fsm/codec/command.h"
#include "fsm/codec/types.h"

void result_encode(const struct result *result, struct buf *out);

struct result_decoder;
struct result_decoder *result_decoder_create(void);
void result_decoder_destroy(struct result_decoder *decoder);

/* Decodes a result. Returns STATUS_OK or STATUS_MALFORMED. The arrays in *out_result are valid
 * until the decoder is used again; its slices point into `bytes`. */
[[nodiscard]] enum status result_decode(struct result_decoder *decoder, struct slice bytes,
                                        struct result *out_result);

/* Returns an upper bound, in bytes, of the encoded result of this operation. A node uses it to keep
 * the results that the state machine stores for its retries within UNCONFIRMED_LEN_MAX. */
size_t result_len_max(const struct op *op);

#endif
