/* known_records.c: builds the sorted tables and looks entries up by binary search. */
#include "tests/sim/check/known_records.h"

static int version_order(const void *a, const void *b)
{
    const struct known_version *x = a, *y = b;
    if (x->key != y->key)
        return x->key < y->key ? -1 : 1;
    return version_compare(x->version, y->version);
}

static int value_order(const void *a, const void *b)
{
    const struct known_value *x = a, *y = b;
    return memcmp(x->hash.bytes, y->hash.bytes, 16);
}

int known_key_compare(uint32_t collection, const void *key, size_t len,
                      const struct tracked_key *tracked)
{
    uint32_t tracked_collection = tracked->in_events ? 2 : 1;
    if (collection != tracked_collection)
        return collection < tracked_collection ? -1 : 1;
    int order = memcmp(key, tracked->bytes, kho_min(len, tracked->len));
    if (order != 0 || len == tracked->len)
        return order;
    return len < tracked->len ? -1 : 1;
}

static int tracked_order(const void *a, const void *b)
{
    const struct tracked_key *const *x = a, *const *y = b;
    return known_key_compare((*x)->in_events ? 2 : 1, (*x)->bytes, (*x)->len, *y);
}

static void *alloc_array(size_t count, size_t size)
{
    void *array = calloc(count + 1, size);
    KHO_ASSERT(array != NULL);
    return array;
}

void known_init(struct known *known, const struct workload *w)
{
    const struct history *h = &w->history;
    *known = (struct known){
        .versions = alloc_array(h->count, sizeof *known->versions),
        .values = alloc_array(w->value_count, sizeof *known->values),
        .writes = alloc_array(w->value_count, sizeof *known->writes),
        .highest_acknowledged = alloc_array(h->keys, sizeof *known->highest_acknowledged),
        .tracked_keys = alloc_array(w->tracked_count, sizeof *known->tracked_keys)};
    for (size_t i = 0; i < h->count; i++) {
        const struct history_op *op = &h->ops[i];
        if (op->kind == HISTORY_WRITE && op->value != 0)
            known->writes[op->value] =
                (struct known_write){.key = op->key, .result = op->result, .version = op->version};
        if (op->result != HISTORY_OK || version_is_zero(op->version))
            continue;
        if (op->value != HISTORY_SOME_VALUE)
            known->versions[known->version_count++] =
                (struct known_version){.key = op->key, .version = op->version, .value = op->value};
        known->highest_acknowledged[op->key] =
            version_max(known->highest_acknowledged[op->key], op->version);
    }
    for (uint64_t id = 1; id < w->value_count; id++)
        known->values[known->value_count++] =
            (struct known_value){.hash = w->value_hashes[id], .value = id};
    for (size_t i = 0; i < w->tracked_count; i++)
        known->tracked_keys[known->tracked_count++] = &w->tracked_keys[i];
    qsort(known->versions, known->version_count, sizeof *known->versions, version_order);
    qsort(known->values, known->value_count, sizeof *known->values, value_order);
    qsort(known->tracked_keys, known->tracked_count, sizeof *known->tracked_keys, tracked_order);
}

void known_fini(struct known *known)
{
    free(known->versions);
    free(known->values);
    free(known->writes);
    free(known->highest_acknowledged);
    free(known->tracked_keys);
}

uint64_t known_value(const struct known *known, const struct kho_id *hash)
{
    struct known_value wanted = {.hash = *hash};
    const struct known_value *found =
        bsearch(&wanted, known->values, known->value_count, sizeof *known->values, value_order);
    return found != NULL ? found->value : 0;
}

const struct tracked_key *known_key(const struct known *known, uint32_t collection, const void *key,
                                    size_t len)
{
    size_t from = 0, to = known->tracked_count;
    while (from < to) {
        size_t middle = from + (to - from) / 2;
        int order = known_key_compare(collection, key, len, known->tracked_keys[middle]);
        if (order == 0)
            return known->tracked_keys[middle];
        if (order < 0)
            to = middle;
        else
            from = middle + 1;
    }
    return NULL;
}

uint64_t known_version(const struct known *known, uint32_t key, struct version version,
                       bool *ret_known)
{
    struct known_version wanted = {.key = key, .version = version};
    const struct known_version *found = bsearch(&wanted, known->versions, known->version_count,
                                                sizeof *known->versions, version_order);
    *ret_known = found != NULL;
    return found != NULL ? found->value : 0;
}
