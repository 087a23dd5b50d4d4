/* Fuzz target: the file and the messages of --bootstrap-expect (node/cluster/formation/charter).
 * What is read can be written, and is read again. */
#include "node/cluster/formation/bootstrap_record.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct slice bytes = slice_from(data, len);
    struct buf again;
    buf_init(&again, 2 * len + 64);
    struct bootstrap_record charter;
    if (bootstrap_record_file_decode(bytes, &charter) == STATUS_OK) {
        bootstrap_record_file_encode(&charter, &again);
        CHECK(bootstrap_record_file_decode(buf_slice(&again), &charter) == STATUS_OK);
    }
    buf_clear(&again);
    struct bootstrap_record_question question;
    if (bootstrap_record_question_decode(bytes, &question) == STATUS_OK) {
        bootstrap_record_question_encode(&question, &again);
        CHECK(bootstrap_record_question_decode(buf_slice(&again), &question) == STATUS_OK);
    }
    buf_clear(&again);
    struct bootstrap_record_report report;
    if (bootstrap_record_report_decode(bytes, &report) == STATUS_OK) {
        struct bootstrap_acceptance pledge = bootstrap_record_acceptance(&report.record);
        CHECK(pledge.count <= BOOTSTRAP_MEMBERS_MAX && !bootstrap_acceptance_includes(&pledge, 0));
        bootstrap_record_report_encode(&report, &again);
        CHECK(bootstrap_record_report_decode(buf_slice(&again), &report) == STATUS_OK);
    }
    buf_deinit(&again);
    return 0;
}
