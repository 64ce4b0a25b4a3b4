/* comparison.c: see comparison.h. A hash table gets the newest state of each key in the chain. The
 * records of the full point then tick their keys off. */
#include "client/tools/ops/backup/check/comparison.h"

#include <pthread.h>
#include <stdlib.h>

#include <internal/base/base.h>

#include "client/lib/object/head.h"
#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/policy/document.h"

struct slot {
    uint64_t key_hash; /* 0 in an unused slot */
    uint64_t counter : 63;
    uint64_t expected : 1; /* the full point must have this key */
};

/* The comparison of the keys in one part. */
struct pass {
    const struct comparison *comparison;
    uint64_t part, parts;
    struct slot *slots;
    size_t capacity, used;
    const struct catalog_entry *entry;   /* the point that is being read */
    struct kho_collection_info settings; /* those of its collection */
    pthread_mutex_t mutex;               /* guards the table while the lanes read a point */
};

/* Returns the key's slot, or the unused one in which it belongs. */
static struct slot *slot_find(const struct pass *pass, uint64_t key_hash)
{
    size_t at = (size_t)(key_hash / pass->parts % pass->capacity);
    while (pass->slots[at].key_hash != 0 && pass->slots[at].key_hash != key_hash)
        at = at + 1 < pass->capacity ? at + 1 : 0;
    return &pass->slots[at];
}

static void note_earlier(struct pass *pass, uint64_t key_hash, const struct kho_result *record)
{
    struct slot *slot = slot_find(pass, key_hash);
    const uint64_t counter = record->version.counter;
    const bool expected =
        !record->deleted && !census_may_expire(&pass->settings, record, pass->comparison->point);

    /* Only a point that is replaced meanwhile can have more records than its header had counted. */
    if (slot->key_hash == 0 && pass->used + 1 == pass->capacity)
        return;

    pass->used += slot->key_hash == 0;
    if (slot->key_hash == 0 || counter > slot->counter || (counter == slot->counter && !expected))
        *slot = (struct slot){key_hash, counter & INT64_MAX, expected};
}

static void note_next(const struct pass *pass, uint64_t key_hash, const struct kho_result *record)
{
    struct slot *slot = slot_find(pass, key_hash);
    if (record->version.counter >= slot->counter ||
        pass->comparison->point->link == CENSUS_SUCCESSOR)
        slot->expected = false;
}

static void block_cb(void *arg, const struct point_block *block)
{
    struct pass *pass = arg;
    const bool is_next = pass->entry == pass->comparison->next;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        /* In the full point, a chunk stands for a head that only a later point has. */
        const bool is_chunk = pass->settings.objects && !object_key_is_head(one->key, one->key_len);
        const uint64_t key_hash =
            kho_max(census_key_hash(pass->comparison->seed, &pass->settings, one), 1);
        if (key_hash % pass->parts != pass->part || (is_chunk && (!is_next || one->deleted)))
            continue;

        pthread_mutex_lock(&pass->mutex);
        if (is_next)
            note_next(pass, key_hash, one);
        else
            note_earlier(pass, key_hash, one);
        pthread_mutex_unlock(&pass->mutex);
    }
}

static bool proceed_cb(void *arg)
{
    const struct comparison *comparison = ((const struct pass *)arg)->comparison;
    return comparison->proceed(comparison->arg);
}

/* Reads the records of a point, unless its map lacks its collection. */
static int read_point(struct pass *pass, const struct catalog_entry *entry, struct ops_error *error)
{
    struct catalog_file file;
    struct kho_policy policy = {0};
    const struct kho_collection_info *settings = NULL;
    int rc = catalog_file_open(&file, entry, error);
    if (rc == 0 && policy_from_map(file.reader.map.bytes, file.reader.map.len, &policy) == 0)
        settings = policy_collection(&policy, entry->collection);

    if (settings != NULL) {
        const struct point_check reading = {.entry = entry,
                                            .point = &file.reader.point,
                                            .lanes = pass->comparison->lanes,
                                            .proceed = proceed_cb,
                                            .visit = block_cb,
                                            .arg = pass};
        pass->entry = entry;
        pass->settings = *settings;
        rc = point_check_run(&reading, error);
    }

    policy_fini(&policy);
    catalog_file_close(&file);
    return rc;
}

/* Adds the part's missing records to *count. */
static int pass_run(struct pass *pass, uint64_t *count, struct ops_error *error)
{
    const struct comparison *comparison = pass->comparison;
    int rc = 0;
    for (const struct catalog_entry *entry = comparison->first;
         rc == 0 && entry <= comparison->last; entry++) {
        rc = read_point(pass, entry, error);
        rc = point_check_blames_file(rc) ? 0 : rc; /* the verification reports that damage */
    }

    if (rc == 0)
        rc = read_point(pass, comparison->next, error);
    for (size_t i = 0; i < pass->capacity; i++)
        *count += pass->slots[i].expected;
    return rc;
}

int comparison_count_missing(const struct comparison *comparison, uint64_t *ret_count,
                             struct ops_error *error)
{
    enum { SPARE_SLOTS = 1024 }; /* for the chance differences between small parts */
    uint64_t records = 0, count = 0;
    for (const struct catalog_entry *entry = comparison->first; entry <= comparison->last;
         entry++) {
        struct point point;
        records += catalog_header(entry, &point, NULL) == 0 ? point.records : 0;
    }

    /* A quarter of the slots stay unused, which keeps the searches short. */
    const uint64_t slots = records + records / 3;
    const uint64_t parts = slots * sizeof(struct slot) / comparison->memory_max + 1;
    int rc = 0;
    for (uint64_t part = 0; rc == 0 && part < parts; part++) {
        struct pass pass = {.comparison = comparison,
                            .part = part,
                            .parts = parts,
                            .capacity = (size_t)(slots / parts) + SPARE_SLOTS,
                            .mutex = PTHREAD_MUTEX_INITIALIZER};
        pass.slots = abort_if_null(calloc(pass.capacity, sizeof *pass.slots));
        rc = pass_run(&pass, &count, error);
        free(pass.slots);
    }

    if (rc == 0)
        *ret_count = count;
    return rc;
}
