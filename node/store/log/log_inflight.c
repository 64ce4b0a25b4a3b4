/* log_inflight.c: a hash table of the records in flight, across all commits (log.h).
 *
 * The records of a bucket form a chain from the newest to the oldest. Nothing is ever unlinked.
 * Commits are applied in order, so a chain ends at its first link to a record that was applied.
 * Each link has a small Bloom filter of the keys in the rest of its chain, so a search for a key
 * that is not in flight rarely reads more than the bucket.
 *
 * Copies made by compaction are not in the table, because no write is compared with them. No
 * function here can fail. */
#include "node/store/log/log_inflight.h"

#include <assert.h>

enum { FILTER_BITS = 15 };
static_assert(LOG_SLOTS_MAX <= 1 << 5 && COMMIT_RECORDS_MAX <= 1 << 12,
              "a link can name any record");

static struct pending_link *bucket_of(const struct log *log, uint32_t collection,
                                      uint32_t partition, struct key_fingerprint fingerprint)
{
    uint64_t x = fingerprint.high ^ ((uint64_t)collection << 40) ^ ((uint64_t)partition << 16) ^
                 fingerprint.low;
    return &log->buckets[kho_splitmix(&x) % LOG_BUCKETS];
}

static uint32_t filter_bit(struct key_fingerprint fingerprint)
{
    return 1u << fingerprint.low % FILTER_BITS;
}

/* Returns the link's Bloom filter, or 0 if its record is no longer in flight. The code avoids a
 * branch that the CPU could not predict. When the 32-bit sequence wraps around, an old link may
 * point to another record in flight. That only makes the chain longer. */
static inline uint32_t link_filter(const struct log *log, struct pending_link link)
{
    const struct commit *c = &log->commits[link.slot];
    uint32_t in_flight = ((uint32_t)c->sequence == link.sequence) & (link.entry >= c->applied) &
                         (link.entry < c->entry_count);
    return link.filter & -in_flight;
}

struct pending_link log_pending_link(struct log *log, const struct commit *commit,
                                     uint32_t collection, uint32_t partition,
                                     struct key_fingerprint fingerprint)
{
    struct pending_link *bucket = bucket_of(log, collection, partition, fingerprint);
    struct pending_link older = *bucket;
    older.filter = link_filter(log, older);
    *bucket = (struct pending_link){.sequence = (uint32_t)commit->sequence,
                                    .slot = commit->slot,
                                    .entry = commit->entry_count,
                                    .filter = older.filter | filter_bit(fingerprint)};
    return older;
}

void log_lookup(const struct log *log, uint32_t collection, uint32_t partition,
                struct key_fingerprint fingerprint, const struct record *record,
                struct log_lookup *ret_lookup)
{
    struct pending_link link = *bucket_of(log, collection, partition, fingerprint);
    *ret_lookup = (struct log_lookup){0};

    /* A link's filter covers all older records of its chain, so the search ends as soon as none of
     * them can match. */
    while ((link_filter(log, link) & filter_bit(fingerprint)) != 0) {
        const struct commit *c = &log->commits[link.slot];
        const struct pending_record *p = &c->entries[link.entry];
        link = p->older;
        if (p->dead || p->copy || p->collection != collection || p->partition != partition ||
            key_fingerprint_compare(p->fingerprint, fingerprint) != 0)
            continue;

        if (!ret_lookup->found || version_compare(p->version, ret_lookup->version) > 0) {
            ret_lookup->version = p->version;
            ret_lookup->tombstone = p->tombstone;
            ret_lookup->sequence = c->sequence;
        }
        ret_lookup->found = true;

        /* A version names one value (R6), so the caller must tell a retry from other contents. */
        if (version_compare(p->version, record->version) == 0) {
            struct kho_id identity = record_identity(record);
            ret_lookup->same_version = true;
            ret_lookup->same_sequence = c->sequence;
            ret_lookup->same_conflict =
                p->tombstone != record_is_tombstone(record) || !kho_id_equal(&p->hash, &identity);
        }
    }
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
    if (p->reserved)
        index_unreserve(log->index, 1);
}

void log_discard(struct log *log, uint32_t collection, uint32_t partition)
{
    for (uint32_t i = 0; i < log->slots; i++) {
        struct commit *c = &log->commits[i];
        for (uint32_t k = c->applied; c->state != COMMIT_FREE && k < c->entry_count; k++)
            if (commit_entry_is_of(&c->entries[k], collection, partition))
                pending_discard(log, &c->entries[k]);
    }
}
