/* The messages of --bootstrap-expect and the file `charter` <-> structs. All are MessagePack:
 *
 *   seat      [id, name, address]
 *   charter   [[cluster id, generation, its random part], [seat, ...], credentials]
 *   file      [version, charter], then the CRC-32C of that
 *   question  [version, list, request for a certificate]
 *   report    [version, answer, seat, charter, certificate]
 *
 * `list` is a hash of --join. Decoding trusts nothing, and slices borrow from the input. Pure. */
#ifndef NODE_CLUSTER_FORMATION_CHARTER_H_
#define NODE_CLUSTER_FORMATION_CHARTER_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "node/cluster/formation/muster.h"
#include "node/net/gossip/packet.h"

#define CHARTER_LEN_MAX 81920u /* of any of these; that of a JOIN_REPLY */

/* The `list` of a member that asks only which cluster a node is in. It needs no request, and the
 * answer is OTHER_LIST with the identity. Earlier releases do not answer it. */
#define CHARTER_LIST_NONE 0u

struct charter_seat {
    uint64_t id;
    char name[MEMBER_NAME_LEN_MAX + 1];       /* may be empty, as the next */
    char address[MEMBER_ADDRESS_LEN_MAX + 1]; /* IP:PORT */
};

struct charter {
    struct cluster_identity identity;
    struct charter_seat seats[MUSTER_SEATS_MAX]; /* the founders, by rising id */
    unsigned count;
    struct slice credentials; /* a text of credentials.h; with founders, it has the CA's key */
};

struct charter_question {
    uint64_t list;
    struct slice request;
};

struct charter_report {
    enum muster_answer answer; /* OTHER_LIST, or from WAITING on */
    struct charter_seat self;
    struct charter charter;   /* has founders only if the asker is one; a member's identity */
    struct slice certificate; /* of ADMITS, for the asker; the charter has the trust */
};

void charter_file_encode(const struct charter *charter, struct buf *out);
void charter_question_encode(const struct charter_question *question, struct buf *out);
void charter_report_encode(const struct charter_report *report, struct buf *out);

/* STATUS_MALFORMED, also for another version. */
NODISCARD enum status charter_file_decode(struct slice bytes, struct charter *out_charter);
NODISCARD enum status charter_question_decode(struct slice bytes,
                                              struct charter_question *out_question);
NODISCARD enum status charter_report_decode(struct slice bytes, struct charter_report *out_report);

/* What muster.h needs to know of it. */
struct muster_pledge charter_pledge(const struct charter *charter);

#endif
