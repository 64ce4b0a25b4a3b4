/* census.c: see census.h. A point's sample is sorted, and merged with that of the census.
 *
 * A record may go once its expiry time has passed. That time never falls, so a shorter retention
 * or an aged version excuses nothing. Other deletions add to the deficit, and new records reduce
 * it. The deficit fades only as fast as the remaining records expire, so it also reveals slow
 * deletion. A gap excuses only as many missing records as the collection's usual deletions could
 * explain.
 *
 * A chain has no deletions of chunks, so they get no entries of their own. Instead, a point has
 * each head with its chunks, under one version (follower.h). An object that was whole must stay so.
 *
 * The turnover reveals junk that takes the place of records. A value that is replaced or deleted
 * before its expiry time adds its age, up to AGE_MAX_S. N records together grow older by N seconds
 * per second, so no steady load can add more than that, however heavy it is. The turnover drains at
 * that rate. That balance needs a value to age only while the census counts it, so a new value's
 * age begins at its point. */
#include "client/tools/ops/backup/check/census.h"

#include <stdlib.h>

#include <internal/base/aged_version.h>
#include <internal/base/base.h>
#include <internal/base/hash.h>
#include <internal/base/period.h>

#include "client/lib/object/head.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"

enum {
    COUNTER_TIME_SHIFT = 20, /* see struct kho_version */
    CLOCK_SKEW_S = 300,      /* how early the nodes may expire a record */
    LOSS_MIN = 10,           /* fewer deletions or replacements in the sample raise no alarm */
    SLIGHT_ONE_IN = 50,      /* at the default threshold, a smaller loss is not building up yet */
    AVERAGE_S = 7 * DAY_S,   /* the time constant of the average rate of deletions */
    GAP_FACTOR = 4,          /* how far the rate during a gap may exceed that average */
    NOISE_EXPONENT = 20,     /* see creation_bonus() */
    BONUS_MAX_ONE_IN = 20,
    MARGIN_SIGMAS = 3, /* see reaches() */
    /* At the default threshold, the turnover is too high if, for example, a third of the records
     * were old and are replaced. */
    AGE_MAX_S = 30 * DAY_S,
    TURNOVER_MAX_S = 10 * DAY_S
};

static bool is_sampled(uint64_t key_hash, uint32_t shift)
{
    return key_hash <= UINT64_MAX >> shift;
}

uint64_t census_key_hash(uint64_t seed, const struct kho_collection_info *settings,
                         const struct kho_result *record)
{
    size_t len = settings->objects
                     ? object_key_parse(record->key, record->key_len, settings->separator).name.len
                     : record->key_len;
    return XXH3_64bits_withSeed(record->key, len, seed);
}

static uint64_t written_s_of(const struct kho_result *record)
{
    return (record->version.counter >> COUNTER_TIME_SHIFT) / 1000;
}

/* Returns UINT32_MAX for never. The records of a hold never expire, so no time excuses their loss.
 */
static uint32_t expires_s_of(const struct kho_collection_info *settings,
                             const struct kho_result *record)
{
    uint64_t expires_s =
        settings->expiry && record->expires_s != 0 ? record->expires_s : UINT32_MAX;
    if (settings->retention_s != 0)
        expires_s = kho_min(expires_s, aged_born_ms(record->version) / 1000 +
                                           period_ms(settings->retention_s) / 1000);
    if (settings->locked_for_s != 0)
        expires_s = kho_min(
            kho_max(expires_s,
                    (aged_born_ms(record->version) + period_ms(settings->locked_for_s)) / 1000),
            UINT32_MAX);
    return settings->kind == KHO_COLLECTION_HOLD ? UINT32_MAX : (uint32_t)expires_s;
}

bool census_may_expire(const struct kho_collection_info *settings, const struct kho_result *record,
                       const struct census_point *point)
{
    return expires_s_of(settings, record) <= point->time_s + CLOCK_SKEW_S;
}

bool census_samples(const struct census *census, const struct kho_collection_info *settings,
                    uint32_t shift, const struct kho_result *record)
{
    return is_sampled(census_key_hash(census->totals.seed, settings, record), shift);
}

/* Of the entries with one key and version, the first kind prevails. */
enum entry_kind { ENTRY_DELETION, ENTRY_VALUE, ENTRY_CHUNKS };

static enum entry_kind kind_of(const struct census_entry *entry)
{
    if (entry->value_hash != 0)
        return ENTRY_VALUE;
    return entry->chunks_found > 0 ? ENTRY_CHUNKS : ENTRY_DELETION;
}

static bool is_whole(const struct census_entry *entry)
{
    return entry->chunks_found >= entry->chunks_named;
}

static uint32_t chunks_named_by(const struct kho_result *record)
{
    struct object_head head;
    if (record->deleted || object_head_decode(record->value, record->value_len, &head) != 0)
        return 0;
    uint64_t count = object_head_checksums(&head).size > 0;
    for (uint32_t i = 0; i < head.run_count; i++)
        count += (object_head_run(&head, i).size + OBJECT_CHUNK_SIZE - 1) / OBJECT_CHUNK_SIZE;
    return (uint32_t)count;
}

/* Orders by key, and then from the newest state to the oldest. */
static int entry_compare(const void *left, const void *right)
{
    const struct census_entry *a = left, *b = right;
    if (a->key_hash != b->key_hash)
        return a->key_hash < b->key_hash ? -1 : 1;
    if (a->counter != b->counter)
        return a->counter > b->counter ? -1 : 1;
    if (a->writer != b->writer)
        return a->writer > b->writer ? -1 : 1;
    return (int)kind_of(a) - (int)kind_of(b);
}

/* Halves a sorted sample until it is small enough. */
static void sample_thin(struct census_sample *sample)
{
    while (sample->count > CENSUS_MAX &&
           is_sampled(sample->entries[CENSUS_MAX].key_hash, sample->shift))
        sample->shift++;
    while (sample->count > 0 &&
           !is_sampled(sample->entries[sample->count - 1].key_hash, sample->shift))
        sample->count--;
}

/* Sorts and thins a sample, and keeps only the newest state of each key. */
static void sample_sort(struct census_sample *sample)
{
    size_t kept = 0;
    if (sample->count > 0)
        qsort(sample->entries, sample->count, sizeof *sample->entries, entry_compare);

    /* An object's chunks have the hash and the version of their head, so they follow it here, and
     * are counted in its entry. */
    for (size_t i = 0; i < sample->count; i++) {
        const struct census_entry one = sample->entries[i];
        struct census_entry *newest = kept > 0 ? &sample->entries[kept - 1] : NULL;
        if (newest == NULL || one.key_hash != newest->key_hash)
            sample->entries[kept++] = one;
        else if (one.counter == newest->counter && one.writer == newest->writer &&
                 kind_of(newest) != ENTRY_DELETION)
            newest->chunks_found += one.chunks_found;
    }
    sample->count = kept;
    sample_thin(sample);
}

void census_add(const struct census *census, struct census_point *point,
                const struct kho_result *record)
{
    const struct kho_collection_info *settings = &point->settings;
    struct census_sample *sample = &point->sample;
    uint64_t key_hash = census_key_hash(census->totals.seed, settings, record);
    bool is_chunk = settings->objects && !object_key_is_head(record->key, record->key_len);
    if (!is_sampled(key_hash, sample->shift) || (is_chunk && record->deleted))
        return;

    /* The hash 0 marks an entry without a value, so that of a value is made odd. */
    uint64_t value_hash =
        record->deleted || is_chunk
            ? 0
            : XXH3_64bits_withSeed(record->value, record->value_len, key_hash) | 1;

    *ARRAY_PUSH(sample->entries, sample->count) = (struct census_entry){
        .key_hash = key_hash,
        .counter = record->version.counter,
        .writer = record->version.writer,
        .value_hash = (uint32_t)value_hash,
        .chunks_named = settings->objects && !is_chunk ? chunks_named_by(record) : 0,
        .chunks_found = is_chunk,
        .changed_s = (uint32_t)kho_min(written_s_of(record), point->time_s),
        .expires_s = expires_s_of(settings, record)};

    /* Sorting drops repetitions and thins the sample, which bounds its memory. */
    if (sample->count == 2 * (size_t)CENSUS_MAX)
        sample_sort(sample);
}

/* What a point has done to the keys that both samples cover. */
struct counts {
    uint64_t before, created, expired;
    uint64_t removed;  /* with or without a deletion, before their expiry time */
    uint64_t missing;  /* removed without a known deletion */
    uint64_t reverted; /* back at an older version */
    uint64_t broken;   /* objects that were whole, and now lack a chunk */
    uint64_t ages_s;   /* of the values that were removed or replaced */
};

static bool has_unknown_deletions(const struct census_point *point)
{
    return point->link == CENSUS_GAP || point->link == CENSUS_SUCCESSOR;
}

/* Returns the next state of a live key. `seen` is its state in the point, or NULL. */
static struct census_entry follow(const struct census_entry *old, const struct census_entry *seen,
                                  const struct census_point *point, struct counts *counts)
{
    /* Newer states of a key sort first, so a positive result means that `seen` is older. */
    bool outdated = seen == NULL || entry_compare(seen, old) > 0;
    counts->before++;

    /* An incremental point has only the changes, and may repeat older states. */
    if (point->link == CENSUS_CHANGES && (outdated || entry_compare(seen, old) == 0))
        return *old;
    if (seen != NULL && kind_of(seen) == ENTRY_CHUNKS) /* a later point has their head */
        return *old;

    /* The expiry time never falls, so that a shorter retention cannot excuse a loss. */
    struct census_entry next = seen != NULL ? *seen : (struct census_entry){0};
    counts->broken += is_whole(old) && !is_whole(&next);
    next.expires_s = (uint32_t)kho_max(next.expires_s, old->expires_s);
    next.changed_s = (uint32_t)point->time_s;

    /* An unchanged value keeps its age, and one that was due to expire may go. Any other change
     * counts towards the alarms. */
    if (next.value_hash == old->value_hash) {
        next.changed_s = old->changed_s;
    } else if (old->expires_s <= point->time_s + CLOCK_SKEW_S) {
        counts->expired += next.value_hash == 0;
    } else {
        counts->removed += next.value_hash == 0;
        counts->missing += seen == NULL;
        counts->reverted += seen != NULL && outdated;
        counts->ages_s +=
            kho_min(point->time_s - kho_min(point->time_s, old->changed_s), AGE_MAX_S);
    }
    return next;
}

/* --- Judging a point. Each counted key stands for `weight` records. --------------------------- */

/* Returns the factor by which a threshold below the default lowers the other limits. */
static double strictness_of(unsigned percent)
{
    return (double)kho_min(percent, CENSUS_DEFAULT_PERCENT) / CENSUS_DEFAULT_PERCENT;
}

/* Returns the share by which a sampled creation outweighs a sampled deletion.
 *
 * If records come and go, the size of the sample wanders although that of the collection does not.
 * The deficit is measured from the highest peak, so this noise alone would reach 1 % in time. The
 * bonus is the allowance of a CUSUM test: with a bonus b, such a random walk climbs h steps with a
 * probability of about exp(-b * h). It is 0 for a complete sample, and about 3 % at most for a
 * threshold of 1 %. It hides nothing in a collection that gets no new records. */
static double creation_bonus(double limit, double weight)
{
    double needed = NOISE_EXPONENT * (weight - 1);
    if (needed == 0)
        return 0;
    return needed * BONUS_MAX_ONE_IN < limit ? needed / limit : 1.0 / BONUS_MAX_ONE_IN;
}

/* Returns true if the real loss may be `limit` records or more. The estimate of such a loss has the
 * variance limit * (weight - 1), so without a margin it would fall short every second time. */
static bool reaches(double estimate, double limit, double weight)
{
    double shortfall = limit - estimate;
    return shortfall <= 0 ||
           shortfall * shortfall <= MARGIN_SIGMAS * MARGIN_SIGMAS * limit * (weight - 1);
}

/* Advances the deficit, and sets `shrunk` and `steady`. */
static void judge_deficit(struct census_totals *totals, const struct counts *counts, double weight,
                          unsigned percent, struct census_verdict *verdict)
{
    /* The records of the deficit would have expired at the same rate as the others. */
    double before = weight * (double)counts->before, expired = weight * (double)counts->expired;
    double deficit = totals->deficit * (before > 0 ? 1 - expired / before : 1);

    /* The threshold is a share of the collection's peak size, without what has expired since. */
    double largest = before - expired + deficit;
    double limit = largest * percent / 100;

    double created = (double)counts->created * (1 + creation_bonus(limit, weight));
    deficit += weight * ((double)counts->removed - created);

    /* Only a complete sample can tell that very few records are a large enough share. */
    double minimum = LOSS_MIN * (weight > 1 ? weight : strictness_of(percent));
    verdict->shrunk = counts->removed > 0 && deficit >= minimum && reaches(deficit, limit, weight);

    /* The deficit starts again after an alarm, so that a loss is reported once, and at a new
     * peak. */
    totals->deficit = verdict->shrunk || deficit < 0 ? 0 : deficit;
    verdict->steady = totals->deficit * SLIGHT_ONE_IN <= largest * strictness_of(percent);
}

/* Advances the turnover, sets `replaced`, and may clear `steady`. */
static void judge_turnover(struct census_totals *totals, const struct counts *counts, double weight,
                           unsigned percent, double elapsed_s, struct census_verdict *verdict)
{
    double before = weight * (double)counts->before;
    double turnover = totals->turnover + weight * (double)counts->ages_s - before * elapsed_s;
    double limit = before * TURNOVER_MAX_S * percent / CENSUS_DEFAULT_PERCENT;
    verdict->replaced = !verdict->shrunk && counts->ages_s > 0 &&
                        turnover >= weight * LOSS_MIN * AGE_MAX_S && turnover > limit;

    totals->turnover = verdict->shrunk || verdict->replaced || turnover < 0 ? 0 : turnover;
    verdict->steady &=
        totals->turnover * SLIGHT_ONE_IN <= before * AGE_MAX_S * strictness_of(percent);
}

/* Returns true if the point shows a loss that no deletion can explain. */
static bool has_vanished(const struct census_totals *totals, const struct census_point *point,
                         const struct counts *counts, double elapsed_s)
{
    /* A successor may be a restored copy, whose older versions are intended. */
    if (counts->broken > 0 || (counts->reverted > 0 && point->link != CENSUS_SUCCESSOR))
        return true;
    if (!has_unknown_deletions(point))
        return counts->missing > 0 || point->missing > 0;

    /* Without its deletions, an emptied queue looks like a lost one. An exemption therefore excuses
     * nothing here, or the last chain with the records could be pruned. */
    double excused = GAP_FACTOR * totals->deletions_per_s * elapsed_s;
    return (double)kho_max(counts->missing, point->missing) > excused;
}

static struct census_verdict judge(struct census_totals *totals, const struct census_point *point,
                                   const struct counts *counts, double weight)
{
    struct census_verdict verdict = {.steady = true};
    unsigned percent = point->threshold_percent;
    KHO_ASSERT(percent >= 1 && percent <= CENSUS_EXEMPT);

    double elapsed_s = (double)(point->time_s - kho_min(point->time_s, totals->time_s));
    totals->time_s = point->time_s;

    verdict.vanished = has_vanished(totals, point, counts, elapsed_s);

    /* If an exemption ends, what it has allowed must not count against the new threshold. */
    if (percent == CENSUS_EXEMPT) {
        totals->deficit = totals->turnover = 0;
    } else {
        judge_deficit(totals, counts, weight, percent, &verdict);
        judge_turnover(totals, counts, weight, percent, elapsed_s, &verdict);
    }

    /* Only ordinary deletions show what a later gap may excuse. */
    if (!has_unknown_deletions(point) && !verdict.vanished && !verdict.shrunk && !verdict.replaced)
        totals->deletions_per_s =
            (totals->deletions_per_s * AVERAGE_S + weight * (double)counts->removed) /
            (AVERAGE_S + elapsed_s);
    return verdict;
}

struct census_verdict census_apply(struct census *census, struct census_point *point)
{
    const struct census_sample *old = &census->sample, *seen = &point->sample;
    sample_sort(&point->sample);
    uint32_t shift = (uint32_t)kho_max(old->shift, seen->shift);

    /* A full point lets the sample of a collection that has shrunk become denser again. */
    struct census_sample merged = {.shift = point->link == CENSUS_CHANGES ? shift : seen->shift};
    struct counts counts = {0};
    bool is_first = census->totals.time_s == 0; /* its values keep the ages of their versions */

    /* Merge the sorted samples. Only the keys that both would have sampled are counted, and each of
     * those stands for 2^shift records. */
    for (size_t i = 0, k = 0; i < old->count || k < seen->count;) {
        struct census_entry next = {0};
        if (i == old->count ||
            (k < seen->count && seen->entries[k].key_hash < old->entries[i].key_hash)) {
            next = seen->entries[k++];
            bool created = next.value_hash != 0 && is_sampled(next.key_hash, shift);
            counts.created += created;

            /* A new value's age begins at its point, because the turnover drains only for the time
             * in which the census has counted it. */
            if (created && !is_first)
                next.changed_s = (uint32_t)point->time_s;
        } else {
            const struct census_entry *known = &old->entries[i++];
            bool found = k < seen->count && seen->entries[k].key_hash == known->key_hash;
            if (is_sampled(known->key_hash, shift))
                next = follow(known, found ? &seen->entries[k++] : NULL, point, &counts);
        }

        /* Only live keys stay in the census. */
        if (next.value_hash != 0)
            *ARRAY_PUSH(merged.entries, merged.count) = next;
    }

    sample_thin(&merged);
    free(census->sample.entries);
    census->sample = merged;
    return judge(&census->totals, point, &counts, (double)(UINT64_C(1) << shift));
}
