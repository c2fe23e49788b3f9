/* Batches and transactions on the nodes of scenario_kit.h. */
#pragma once

#include "core/serve/batch_codec.h"
#include "scenario_kit.h"

#define KIT_CHANGES_MAX 16

static inline void on_last_result(const struct myco_result *results, size_t count, void *answer)
{
    on_answer(&results[count - 1], answer);
}

/* Starts a batch or a transaction. `answer` receives the result of its last change. */
static inline void start_changes(unsigned host, uint64_t septum, bool is_transaction,
    const struct myco_change *changes, uint32_t count, const struct myco_fence *fence,
    struct answer *answer)
{
    const struct myco_change *pointers[KIT_CHANGES_MAX];
    struct myco_buf list = {0};
    for (uint32_t i = 0; i < count; i++) pointers[i] = &changes[i];
    core_change_list_encode(pointers, count, &list);
    (is_transaction ? myco_core_commit : myco_core_write_batch)(
        core_of(host), septum, myco_buf_as_slice(&list), 0, fence, on_last_result, answer);
    myco_buf_free(&list);
}
