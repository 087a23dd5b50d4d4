/* docs/sizing.md gives operators the budget and the clients' share. */
#include "node/dispatch/memory/budget.h"

#include <stdlib.h>

#include "fsm/base/check.h"

static int compare_budgets(const void *a, const void *b);

struct memory_plan memory_plan_of(uint64_t memory_len, uint64_t used_len)
{
    uint64_t reserve_len = min_u64(MEMORY_RESERVE_LEN, memory_len / 2);
    uint64_t budget_len = memory_len - reserve_len;
    /* The log and the connections each have 20 of the reserve's 64 MiB. Together they borrow only
     * half of what the table leaves, so the table can grow while they give it back. */
    uint64_t share_len = reserve_len / 16 * 5 + sub_or_zero_u64(budget_len, used_len) / 4;
    return (struct memory_plan){
        .memory_len = memory_len,
        .budget_len = budget_len,
        .used_len = used_len,
        .log_len_max = share_len,
        .clients_len_max = share_len,
    };
}

struct memory_plan memory_plan_without_table(uint64_t memory_len)
{
    struct memory_plan plan = memory_plan_of(memory_len, 0);
    plan.loan_len = plan.budget_len / 4 * 3; /* `clients_len_max` has the other quarter */
    return plan;
}

uint64_t memory_majority_budget(uint64_t *budgets, unsigned count)
{
    CHECK(count > 0);
    qsort(budgets, count, sizeof *budgets, compare_budgets);
    return budgets[(count - 1) / 2];
}

static int compare_budgets(const void *a, const void *b)
{
    uint64_t left = *(const uint64_t *)a;
    uint64_t right = *(const uint64_t *)b;
    return (left > right) - (left < right);
}
