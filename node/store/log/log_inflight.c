/* log_inflight.c: a hash table of the records in flight, across all commits (log.h).
 *
 * Copies made by compaction are not in the table, because no write is compared with them. No
 * function here can fail. */
#include "node/store/log/log_inflight.h"

static uint32_t *bucket_of(const struct log *log, uint32_t collection, uint32_t partition,
                           struct key_fingerprint fingerprint)
{
    uint64_t x = fingerprint.high ^ ((uint64_t)collection << 40) ^ ((uint64_t)partition << 16) ^
                 fingerprint.low;
    return &log->buckets[kho_splitmix(&x) % LOG_BUCKETS];
}

static struct pending_record *pending_at(const struct log *log, uint32_t handle)
{
    uint32_t i = handle - 1;
    return &log->commits[i / LOG_COMMIT_RECORDS].entries[i % LOG_COMMIT_RECORDS];
}

void log_pending_insert(struct log *log, struct commit *commit, uint32_t entry)
{
    struct pending_record *p = &commit->entries[entry];
    uint32_t *bucket = bucket_of(log, p->collection, p->partition, p->fingerprint);
    p->next = *bucket;
    *bucket = commit->slot * LOG_COMMIT_RECORDS + entry + 1;
}

void log_pending_remove(struct log *log, const struct pending_record *p)
{
    uint32_t *link = bucket_of(log, p->collection, p->partition, p->fingerprint);
    for (;;) {
        KHO_ASSERT(*link != 0);
        if (pending_at(log, *link) == p)
            break;
        link = &pending_at(log, *link)->next;
    }
    *link = p->next;
}

static uint64_t pending_sequence(const struct log *log, uint32_t handle)
{
    return log->commits[(handle - 1) / LOG_COMMIT_RECORDS].sequence;
}

void log_lookup(const struct log *log, uint32_t collection, uint32_t partition,
                struct key_fingerprint fingerprint, const struct record *record,
                struct log_lookup *ret_lookup)
{
    struct log_lookup lookup = {0};
    uint32_t handle = *bucket_of(log, collection, partition, fingerprint);
    for (; handle != 0; handle = pending_at(log, handle)->next) {
        const struct pending_record *p = pending_at(log, handle);
        if (p->collection != collection || p->partition != partition ||
            key_fingerprint_compare(p->fingerprint, fingerprint) != 0)
            continue;
        uint64_t sequence = pending_sequence(log, handle);
        if (!lookup.found || version_compare(p->version, lookup.version) > 0) {
            lookup.version = p->version;
            lookup.tombstone = p->tombstone;
            lookup.sequence = sequence;
        }
        lookup.found = true;
        if (version_compare(p->version, record->version) == 0) {
            struct kho_id identity = record_identity(record);
            lookup.same_version = true;
            lookup.same_sequence = sequence;
            lookup.same_conflict =
                p->tombstone != record_is_tombstone(record) || !kho_id_equal(&p->hash, &identity);
        }
    }
    *ret_lookup = lookup;
}

void log_prefetch(const struct log *log, uint32_t collection, uint32_t partition,
                  struct key_fingerprint fingerprint)
{
    kho_prefetch_write(bucket_of(log, collection, partition, fingerprint));
}

static void pending_discard(struct log *log, struct pending_record *p)
{
    if (p->dead)
        return;
    p->dead = true;
    if (p->copy)
        return;
    log_pending_remove(log, p);
    if (p->reserved)
        index_unreserve(log->index, 1);
}

void log_discard_partition(struct log *log, uint32_t partition)
{
    for (uint32_t i = 0; i < log->slots; i++) {
        struct commit *c = &log->commits[i];
        for (uint32_t k = c->applied; c->state != COMMIT_FREE && k < c->entry_count; k++)
            if (c->entries[k].partition == partition)
                pending_discard(log, &c->entries[k]);
    }
}

void log_discard_collection(struct log *log, uint32_t collection)
{
    for (uint32_t i = 0; i < log->slots; i++) {
        struct commit *c = &log->commits[i];
        for (uint32_t k = c->applied; c->state != COMMIT_FREE && k < c->entry_count; k++)
            if (c->entries[k].collection == collection)
                pending_discard(log, &c->entries[k]);
    }
}
