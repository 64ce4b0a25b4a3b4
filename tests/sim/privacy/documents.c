/* documents.c: makes the keys and values of the documents, and reads them back. */
#include "tests/sim/privacy/documents.h"

enum { DOCUMENT_BYTES_MAX = 128 << 10, KEY_BYTES = 6 };
_Static_assert(DOCUMENTS < 64, "a set of documents is one word");

/* Returns an allocated value that does not compress. */
static uint8_t *document_make(uint32_t number, size_t *ret_len)
{
    uint64_t state = number;
    size_t len = 8 + kho_splitmix(&state) % DOCUMENT_BYTES_MAX / 8 * 8;
    uint8_t *value = malloc(len);
    KHO_ASSERT(value != NULL);
    for (size_t at = 0; at < len; at += 8)
        kho_store64(value + at, kho_splitmix(&state));
    *ret_len = len;
    return value;
}

int document_put(struct call_result *result, struct sim_client *client, uint32_t number,
                 uint32_t deadline_ms)
{
    const uint8_t key[KEY_BYTES] = {'f', 'i', 'l', 'e', CLUSTER_SEPARATOR, (uint8_t)number};
    struct kho_item item = {.key = key, .key_len = sizeof key};
    uint8_t *value = document_make(number, &item.value_len);
    item.value = value;
    int rc = submit_records(result, client, CLIENT_PUT, "documents", &item, 1, deadline_ms);
    free(value);
    return rc;
}

/* Returns the bit of a listed document, or 0 if the record is not an intact document. */
static uint64_t document_bit(const struct kho_result *record)
{
    if (record->status != 0 || record->key_len != KEY_BYTES)
        return 0;
    size_t len;
    uint32_t number = ((const uint8_t *)record->key)[KEY_BYTES - 1] % DOCUMENTS;
    uint8_t *value = document_make(number, &len);
    bool intact = record->value_len == len && memcmp(record->value, value, len) == 0;
    free(value);
    return (uint64_t)intact << number;
}

void documents_check(struct workload *w, struct sim_client *client, uint64_t stored,
                     uint32_t deadline_ms)
{
    struct kho_cursor cursor = {{0}};
    for (bool done = false; !done && !w->sim->failed;) {
        struct call_result page = {0};
        if (submit_list(&page, client, "documents", &cursor, 4, KHO_LIST_WITH_VALUES,
                        deadline_ms) != 0 ||
            !call_result_wait(&page, client, 600 * SIM_S) || page.status != 0)
            sim_fail(w->sim, "without faults, the documents cannot be listed (status %d)",
                     page.status);
        for (size_t i = 0; i < page.count; i++)
            stored &= ~document_bit(&page.results[i]);
        cursor = page.next_cursor;
        done = page.list_done;
        call_result_fini(&page);
    }
    if (stored != 0 && !w->sim->failed)
        sim_fail(w->sim, "the document %d is missing or has a wrong value",
                 __builtin_ctzll(stored));
}
