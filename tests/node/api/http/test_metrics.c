/* The page of /metrics: types, units, labels, and histograms. */
#include "node/api/http/metrics.h"
#include "tests/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Frees the fields. `wanted` ends with NULL. */
static void expect_on_page(struct fields *fields, const char *const *wanted)
{
    struct buf page;
    buf_init(&page, HTTP_BODY_LEN_MAX);
    metrics_format(fields, &page);
    buf_append_u8(&page, 0);
    for (; *wanted != nullptr; wanted++) {
        if (strstr((const char *)page.base, *wanted) == nullptr) {
            fail_msg("%s is not in\n%s", *wanted, (const char *)page.base);
        }
    }
    buf_deinit(&page);
    fields_deinit(fields);
}

UNIT(test_metrics__the_name_tells_type_and_unit)
{
    struct fields fields;
    fields_init(&fields);
    fields_add_u64(&fields, "tenure_calls_total", UINT64_MAX);
    fields_add_u64(&fields, "tenure_lag_ms", 10000);
    fields_add_u64(&fields, "tenure_disk_write_last_us", 1050);
    fields_add_u64(&fields, "tenure_disk_write_max_us", 0);
    expect_on_page(
        &fields,
        (const char *[]){
            "# HELP tenure_calls_total Calls at the socket, the network port and the JSON API.\n",
            "counter\ntenure_calls_total 18446744073709551615\n",
            "# TYPE tenure_lag_seconds gauge\ntenure_lag_seconds 10\n",
            "\ntenure_disk_write_last_seconds 0.00105\n",
            "\ntenure_disk_write_max_seconds 0\n",
            nullptr,
        });
}

UNIT(test_metrics__leases_are_one_family_by_state)
{
    struct fields fields;
    fields_init(&fields);
    fields_add_u64(&fields, "tenure_leases_own", 7);
    fields_add_u64(&fields, "tenure_leases_del", 2);
    const char *family = "# TYPE tenure_leases gauge\n"
                         "tenure_leases{state=\"own\"} 7\n"
                         "tenure_leases{state=\"del\"} 2\n";
    expect_on_page(&fields, (const char *[]){family, nullptr});
}

UNIT(test_metrics__buckets_are_cumulative_and_include_their_bound)
{
    struct histogram histogram = {0};
    const uint64_t durations_ns[] = {0, 100000, 100001, 10000000000, 10000000001};
    for (size_t i = 0; i < sizeof durations_ns / sizeof durations_ns[0]; i++) {
        histogram_add(&histogram, durations_ns[i]);
    }
    struct fields fields;
    fields_init(&fields);
    fields_add_histogram(&fields, "h", &histogram);
    expect_on_page(&fields, (const char *[]){
                                "# TYPE h histogram\nh_bucket{le=\"0.0001\"} 2\n",
                                "\nh_bucket{le=\"0.00025\"} 3\n",
                                "\nh_bucket{le=\"5\"} 3\nh_bucket{le=\"10\"} 4\n",
                                "\nh_bucket{le=\"+Inf\"} 5\nh_sum 20.000200002\nh_count 5\n",
                                nullptr,
                            });
}
