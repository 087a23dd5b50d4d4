/* The messages of --bootstrap-expect and the file `charter` <-> structs. All are MessagePack:
 *
 *   seat      [id, name, address]
 *   charter   [[cluster id, generation, its random part], [seat, ...], credentials]
 *   file      [version, charter], then the CRC-32C of that
 *   question  [version, list, request for a certificate]
 *   report    [version, answer, seat, charter, certificate]
 *
 * `list` is a hash of --join. Decoding trusts nothing, and slices borrow from the input. Pure. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_RECORD_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_RECORD_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "node/cluster/formation/bootstrap_state.h"
#include "node/net/gossip/packet.h"

#define BOOTSTRAP_RECORD_LEN_MAX 81920u /* of any of these; that of a JOIN_REPLY */

/* The `list` of a member that asks only which cluster a node is in. It needs no request, and the
 * answer is OTHER_LIST with the identity. Earlier releases do not answer it. */
#define BOOTSTRAP_RECORD_LIST_NONE 0u

struct bootstrap_member {
    uint64_t id;
    char name[MEMBER_NAME_LEN_MAX + 1];       /* may be empty, as the next */
    char address[MEMBER_ADDRESS_LEN_MAX + 1]; /* IP:PORT */
};

struct bootstrap_record {
    struct cluster_identity identity;
    struct bootstrap_member members[BOOTSTRAP_MEMBERS_MAX]; /* the founders, by rising id */
    unsigned count;
    struct slice credentials; /* a text of credentials.h; with founders, it has the CA's key */
};

struct bootstrap_record_question {
    uint64_t list;
    struct slice request;
};

struct bootstrap_record_report {
    enum bootstrap_answer answer; /* OTHER_LIST, or from WAITING on */
    struct bootstrap_member self;
    struct bootstrap_record record; /* has founders only if the asker is one; a member's identity */
    struct slice certificate;       /* of ADMITS, for the asker; the charter has the trust */
};

void bootstrap_record_file_encode(const struct bootstrap_record *record, struct buf *out);
void bootstrap_record_question_encode(const struct bootstrap_record_question *question,
                                      struct buf *out);
void bootstrap_record_report_encode(const struct bootstrap_record_report *report, struct buf *out);

/* STATUS_MALFORMED, also for another version. */
NODISCARD enum status bootstrap_record_file_decode(struct slice bytes,
                                                   struct bootstrap_record *out_record);
NODISCARD enum status
bootstrap_record_question_decode(struct slice bytes,
                                 struct bootstrap_record_question *out_question);
NODISCARD enum status bootstrap_record_report_decode(struct slice bytes,
                                                     struct bootstrap_record_report *out_report);

/* What bootstrap_state.h needs to know of it. */
struct bootstrap_acceptance bootstrap_record_acceptance(const struct bootstrap_record *record);

#endif
