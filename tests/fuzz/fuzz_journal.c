/* fuzz_journal.c: checks the journal of a restore, whose record any node can forge. The position
 * that is read from it must be unknown or within the chain, must belong to the copy's collection,
 * and must be read again after it has been written.
 *
 * Input: the record's value. remote_call() is replaced by a store for that one record. */
#include "tests/fuzz/lib/fuzz.h"

#include "client/tools/ops/backup/restore/restore_plan.h"

enum { COLLECTION_ID = 0x2a, POINTS = 5, POINT_ID_FIRST = 0xb0 };

static struct kho_result g_record;

static void record_set(const void *value, size_t len)
{
    free((void *)g_record.value);
    g_record = (struct kho_result){.value = fuzz_copy(value, len), .value_len = len};
}

int __wrap_remote_call(struct remote *remote, struct kho_request request,
                       struct kho_completion *ret_completion);
int __wrap_remote_call(struct remote *remote, struct kho_request request,
                       struct kho_completion *ret_completion)
{
    (void)remote;
    if (request.operation == KHO_OP_PUT)
        record_set(request.items->value, request.items->value_len);
    *ret_completion = (struct kho_completion){.records = &g_record, .count = 1};
    return 0;
}

/* Returns true if the value names a position. The chain lacks the catalog's first and last point.
 */
static bool check(const uint8_t *bytes, size_t len)
{
    struct catalog_entry entries[POINTS];
    struct inventory_point points[POINTS];
    struct ops_error error;
    for (unsigned i = 0; i < POINTS; i++) {
        entries[i] = (struct catalog_entry){.number = i + 1, .first_number = i + 1};
        points[i] = (struct inventory_point){.header.id = POINT_ID_FIRST + i};
    }
    struct restore_plan plan = {.options = &(struct restore_options){.collection = NULL},
                                .inventory = {.catalog.entries = entries, .points = points}};
    struct restore_item item = {.name = "people",
                                .settings.id = COLLECTION_ID,
                                .chain = {.first = &entries[1],
                                          .last = &entries[POINTS - 2],
                                          .point = points[POINTS - 2].header}};
    record_set(bytes, len);
    KHO_ASSERT(restore_journal_read(&plan, &item, COLLECTION_ID, &error) == 0);
    const struct restore_position copied = item.copied;
    if (copied.point == NULL)
        return false;
    KHO_ASSERT(copied.point >= item.chain.first && copied.point <= item.chain.last);
    KHO_ASSERT(restore_journal_read(&plan, &item, COLLECTION_ID + 1, &error) == 0);
    KHO_ASSERT(item.copied.point == NULL);
    KHO_ASSERT(restore_journal_write(&plan, &item, copied, &error) == 0);
    item.copied = (struct restore_position){0};
    KHO_ASSERT(restore_journal_read(&plan, &item, COLLECTION_ID, &error) == 0);
    KHO_ASSERT(item.copied.point == copied.point && item.copied.blocks == copied.blocks);

    /* Once the chain's incremental points are merged, no block of them may be skipped too early. */
    const bool is_finished = copied.point == item.chain.last && copied.blocks == UINT64_MAX;
    entries[2].number = item.chain.last->number;
    points[2] = points[POINTS - 2];
    item.chain.last = &entries[2];
    KHO_ASSERT(restore_journal_read(&plan, &item, COLLECTION_ID, &error) == 0);
    const bool in_full = copied.point == item.chain.first;
    KHO_ASSERT(item.copied.point == (in_full ? item.chain.first : item.chain.last));
    KHO_ASSERT(item.copied.blocks == (in_full || is_finished ? copied.blocks : 0));
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    (void)check(bytes, len);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "collection 2a until b1 point 0 blocks 0",
        "collection 2a until b2 point 1 blocks 77",
        "collection 2a until b3 point 2 blocks 18446744073709551615",
    };
    if (n >= KHO_COUNT_OF(seeds) || strlen(seeds[n]) > max)
        return 0;
    memcpy(to, seeds[n], strlen(seeds[n]));
    KHO_ASSERT(check(to, strlen(seeds[n])));
    return strlen(seeds[n]);
}
