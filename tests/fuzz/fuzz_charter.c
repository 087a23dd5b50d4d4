/* Fuzz target: the file and the messages of --bootstrap-expect (node/cluster/formation/charter).
 * What is read can be written, and is read again. */
#include "node/cluster/formation/charter.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct slice bytes = slice_from(data, len);
    struct buf again;
    buf_init(&again, 2 * len + 64);
    struct charter charter;
    if (charter_file_decode(bytes, &charter) == STATUS_OK) {
        charter_file_encode(&charter, &again);
        CHECK(charter_file_decode(buf_slice(&again), &charter) == STATUS_OK);
    }
    buf_clear(&again);
    struct charter_question question;
    if (charter_question_decode(bytes, &question) == STATUS_OK) {
        charter_question_encode(&question, &again);
        CHECK(charter_question_decode(buf_slice(&again), &question) == STATUS_OK);
    }
    buf_clear(&again);
    struct charter_report report;
    if (charter_report_decode(bytes, &report) == STATUS_OK) {
        struct muster_pledge pledge = charter_pledge(&report.charter);
        CHECK(pledge.count <= MUSTER_SEATS_MAX && !muster_pledge_names(&pledge, 0));
        charter_report_encode(&report, &again);
        CHECK(charter_report_decode(buf_slice(&again), &report) == STATUS_OK);
    }
    buf_deinit(&again);
    return 0;
}
