/* Encodes and decodes the messages of --bootstrap-expect and the file `charter`, in MessagePack:
 *
 *   member    [id, name, address]
 *   record    [[cluster id, generation, its random part], [member, ...], credentials]
 *   file      [version, record], then the CRC-32C of that
 *   question  [version, list, request for a certificate]
 *   report    [version, answer, member, record, certificate]
 *
 * `list` is a hash of --join. The decoders validate all input, and the slices that they return
 * point into it. The module does no I/O. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_RECORD_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_RECORD_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "node/cluster/formation/bootstrap_state.h"
#include "node/net/gossip/packet.h"

/* The maximum length in bytes of an encoded bootstrap record file, or of a question or reply that
 * bootstrapping nodes exchange. It equals the limit of a JOIN_REPLY frame. */
#define BOOTSTRAP_RECORD_LEN_MAX 81920u

/* A bootstrap question normally carries a hash of the sender's --join list. A member sends this
 * value instead to ask only which cluster a node is in. Such a question needs no certificate
 * request, and the answer is OTHER_LIST with the cluster's identity. */
#define BOOTSTRAP_RECORD_LIST_NONE 0u

struct bootstrap_member {
    uint64_t id;
    /* The node's name; may be empty. */
    char name[MEMBER_NAME_LEN_MAX + 1];
    /* The node's address as IP:PORT; may be empty. */
    char address[MEMBER_ADDRESS_LEN_MAX + 1];
};

struct bootstrap_record {
    struct cluster_identity identity;
    /* The initial voters, by ascending id. */
    struct bootstrap_member members[BOOTSTRAP_MEMBERS_MAX];
    unsigned count;
    /* Serialized credentials (credentials.h). They include the CA's key if the record lists the
     * initial voters. */
    struct slice credentials;
};

struct bootstrap_record_question {
    uint64_t list;
    struct slice request;
};

struct bootstrap_record_report {
    /* The answering node's state: OTHER_LIST (its --join list differs), WAITING (it is in no
     * cluster), MEMBER (it is in one) or ADMITS (it is in one, and lets the asking node join). */
    enum bootstrap_answer answer;
    struct bootstrap_member self;
    /* The answering node's bootstrap record (a cluster's identity, initial voters and credentials).
     * The voters are listed only if the asking node is one of them. A node that is already a member
     * always fills in its cluster's identity. */
    struct bootstrap_record record;
    /* With the answer ADMITS, a certificate for the asking node. The CA certificates and gossip
     * keys are then in `record.credentials`. */
    struct slice certificate;
};

void bootstrap_record_file_encode(const struct bootstrap_record *record, struct buf *out);
void bootstrap_record_question_encode(const struct bootstrap_record_question *question,
                                      struct buf *out);
void bootstrap_record_report_encode(const struct bootstrap_record_report *report, struct buf *out);

/* The decoders return STATUS_MALFORMED for invalid input, including another format version. */
[[nodiscard]] enum status bootstrap_record_file_decode(struct slice bytes,
                                                       struct bootstrap_record *out_record);
[[nodiscard]] enum status
bootstrap_record_question_decode(struct slice bytes,
                                 struct bootstrap_record_question *out_question);
[[nodiscard]] enum status
bootstrap_record_report_decode(struct slice bytes, struct bootstrap_record_report *out_report);

/* Returns the record's cluster id and the ids of its initial voters, which is all that
 * bootstrap_next() needs to choose the next step. */
struct bootstrap_acceptance bootstrap_record_acceptance(const struct bootstrap_record *record);

#endif
