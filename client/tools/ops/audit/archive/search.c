/* search.c: finds accesses and events in an archive (search.h).
 *
 * A search has three steps. It selects candidates from the rows of each volume, reads their entries
 * from the blocks, and merges those into accesses. It skips the volumes that the file `periods`
 * rules out (periods.h). The indexes of the others supply the rows, or the parts to scan for them.
 * All parts of a volume are scanned if it is the last one, or if its index is missing or damaged.
 *
 * The search holds one part at a time, and folds the pages of listings and the routine calls
 * (access.h) as it goes. Its memory thus depends on the other calls that it finds, and not on the
 * size of the archive.
 *
 * A group tag is a hash that identifies the group of a key (audit_group_tag()). An entry has no
 * tag if its request contained only the fingerprint. In the search for a group, such an entry is
 * attributed through the tagged entries with the same fingerprint. It is uncertain if there are
 * none. The nodes log a chunk under its object's name only if the request had its key. The search
 * for an object therefore also has such uncertain reads in its group, and the ranges in that.
 *
 * A client can craft a key whose fingerprint equals another's (SECURITY.md). So an entry with
 * another group's tag never rules out a request that has returned a record or its header.
 *
 * The search also reads the ranges that cover a witness (access.h).
 *
 * A volume that cannot be read is counted, so that the caller can say that entries may be missing.
 */
#include "client/tools/ops/audit/archive/search.h"

#include <search.h>
#include <sys/mman.h>
#include <unistd.h>

#include <internal/api/admin.h>
#include <internal/proto/wire.h>

#include "client/tools/ops/audit/archive/files.h"
#include "client/tools/ops/audit/archive/pack.h"
#include "client/tools/ops/audit/archive/periods.h"
#include "client/tools/ops/audit/archive/sort.h"
#include "client/tools/ops/audit/archive/targets.h"
#include "client/tools/ops/base/memory.h"

enum { DAMAGED_VOLUMES_MAX = 1000, FOLD_MIN = 1024 };
/* The feeds' pages in an index count as if they were at this offset of the volume. */
enum { FEEDS_OFFSET = VOLUME_MAX };

struct candidate {
    struct index_row row;
    uint32_t target;
};

int search_open(struct search *search, const char *dir)
{
    *search = (struct search){.dir = dir, .period = {0, UINT64_MAX}};
    int status = archive_read_head(dir, NULL, &search->head, NULL);
    if (status == 0 && archive_head_is_outdated(dir, &search->head, NULL) != 0)
        search->damaged_volumes++;
    if (status == 0)
        status = archive_read_maps(dir, &search->head, NULL, &search->maps);
    return status;
}

/* --- Candidates ------------------------------------------------------------------------------- */

/* Returns true if a range may include a fingerprint of the partition whose high part is from `from`
 * to `to`. */
static bool row_covers(const struct index_row *row, uint16_t partition, uint64_t from, uint64_t to)
{
    uint64_t first = row->key >> 16, last = row->key & UINT16_MAX;
    if (row->bucket == BUCKET_WIDE)
        return first <= partition && partition <= last;
    return row->bucket == partition && first <= to >> 48 && from >> 48 <= last;
}

/* Returns true if the row's entry may concern the target. A row has only parts of the hashes, so
 * keys_read() and range_read() decide. */
static bool row_matches(const struct search *search, const struct index_row *row,
                        const struct search_target *target)
{
    /* An odd owner is a group's tag, and an even one stands for a collection (index_owner()). */
    bool tagged = (row->owner & 1) != 0;
    bool in_collection =
        row->owner == index_owner(target->collection, 0) || row->owner == index_owner(KHO_ALL, 0);

    /* The row of a key matches by its fingerprint. In the search for an object, an untagged row may
     * also be that of a chunk. The search for a group needs the rows with other tags too, for
     * keys_attribute(). */
    if (!row->is_range && row->bucket != target->partition)
        return false;
    if (!row->is_range && target->is_group)
        return tagged || in_collection;
    if (!row->is_range)
        return row->key == (uint32_t)target->first.high ||
               (in_collection && target->from.high != target->to.high);

    /* A range matches if it covers the target or a witness, unless it is restricted to another
     * group or collection. */
    if (tagged ? row->owner != index_owner(target->collection, target->tag) : !in_collection)
        return false;
    for (const struct audit_key *w = search->witnesses; w < search->witnesses + ACCESS_WITNESSES;
         w++)
        if (row_covers(row, w->partition, w->fingerprint.high, w->fingerprint.high))
            return true;
    return row_covers(row, target->partition, target->from.high, target->to.high);
}

static void candidate_add(struct search *search, const struct index_row *row, size_t target)
{
    *ARRAY_PUSH(search->candidates, search->candidate_count) =
        (struct candidate){.row = *row, .target = (uint32_t)target};
}

static bool is_note_on_target(const struct search *search, const struct index_row *row)
{
    for (size_t i = 0; i < search->target_count; i++)
        if (row->owner == index_owner(search->targets[i].collection, 0))
            return true;
    return false;
}

/* Returns the period to search. Events are searched from time 0 unless search->events is set,
 * because auditing may have been turned off before the period began. */
static struct period period_of(const struct search *search, bool events)
{
    return events && !search->events ? (struct period){0, search->period.until_ms} : search->period;
}

static void row_consider(const struct index_row *row, void *arg)
{
    struct search *search = arg;
    if (!search->wanted[row->bucket] || (row->is_feed && !search->wanted[TERM_FEEDS]))
        return;
    if (row->bucket > BUCKET_WIDE &&
        (row->bucket != BUCKET_EVENTS || search->events || is_note_on_target(search, row)))
        candidate_add(search, row, 0);
    for (size_t i = 0; i < search->target_count; i++)
        if (row_matches(search, row, &search->targets[i]))
            candidate_add(search, row, i);
}

/* Considers a row of the feeds' pages in an index. The volume itself supplies their gaps. */
static void page_consider(const struct index_row *row, void *arg)
{
    if (row->is_feed)
        row_consider(row, arg);
}

/* --- Entries ---------------------------------------------------------------------------------- */

static int bytes_compare(const void *left, const void *right)
{
    const struct crypto_bytes *a = left, *b = right;
    return a->len != b->len ? compare_numbers(a->len, b->len) : memcmp(a->data, b->data, a->len);
}

/* Returns a copy of the bytes that lives as long as the search. */
static const struct crypto_bytes *body_intern(struct search *search, const uint8_t *bytes,
                                              size_t len)
{
    const struct crypto_bytes body = {bytes, len};
    void *const *node = tfind(&body, &search->texts, bytes_compare);
    if (node != NULL)
        return *node;
    struct crypto_bytes *copy = abort_if_null(malloc(sizeof *copy + body.len));
    *copy = (struct crypto_bytes){memcpy(copy + 1, body.data, body.len), body.len};
    abort_if_null(tsearch(copy, &search->texts, bytes_compare));
    return copy;
}

/* Returns true if the key lies among the target's fingerprints, including those of its chunks. */
static bool target_spans(const struct search_target *target, const struct audit_key *key)
{
    return key->partition == target->partition &&
           key_fingerprint_compare(key->fingerprint, target->from) >= 0 &&
           key_fingerprint_compare(key->fingerprint, target->to) <= 0;
}

/* Returns true for a read by fingerprint that may have found a record. If that was a chunk, the
 * node has not logged it under the name of its object. */
static bool may_read_chunk(const struct audit_entry *entry, const struct audit_key *key)
{
    return entry->action == AUDIT_ACTION_READ && key->group == 0 && key->outcome != AUDIT_ABSENT;
}

/* Adds an access for each key of the entry that the candidate's row stands for, and that may belong
 * to the target. `access` has what all keys of the entry share. */
static void keys_read(struct search *search, const struct candidate *candidate,
                      const struct audit_entry *entry, struct access access)
{
    const struct search_target *target = &search->targets[candidate->target];
    uint32_t stride = audit_key_stride(entry->action);
    for (uint32_t at = 0; at < entry->body_len; at += stride, access.place += stride) {
        const uint8_t *from = entry->body + at;
        struct audit_key key = audit_key_decode(from);
        bool is_of_row = (uint32_t)key.fingerprint.high == candidate->row.key;
        if (!is_of_row || entry->collection != target->collection || !target_spans(target, &key))
            continue;

        /* In the search for an object, another fingerprint of its group matters only if it may be
         * that of one of the object's chunks. */
        bool other_key =
            !target->is_group && key_fingerprint_compare(key.fingerprint, target->first) != 0;
        if (other_key && !may_read_chunk(entry, &key))
            continue;

        /* Without a tag, the key's group is uncertain until keys_attribute() has run. */
        access.elsewhere = target->is_group && key.group != 0 && key.group != target->tag;
        access.fingerprint = key.fingerprint;
        access.outcome = key.outcome;
        access.call = key.call;
        access.uncertain = other_key || (target->is_group && key.group == 0);
        access.flags = entry->flags | (other_key ? AUDIT_ENTRY_CHUNK : 0);
        if (action_stores(entry->action))
            access.version = (struct kho_version){.counter = kho_load64(from + AUDIT_KEY_SIZE),
                                                  .writer = kho_load32(from + AUDIT_KEY_SIZE + 8)};
        *ARRAY_PUSH(search->accesses, search->access_count) = access;
    }
}

static int position_compare(struct audit_key key, uint16_t partition,
                            struct key_fingerprint fingerprint)
{
    return key.partition != partition ? compare_numbers(key.partition, partition)
                                      : key_fingerprint_compare(key.fingerprint, fingerprint);
}

/* Adds an access for a range that matters to the search, with the witnesses that it covers. It is
 * `elsewhere` if it misses the target, and `uncertain` if it covers only some of the target's
 * fingerprints. */
static void range_read(struct search *search, const struct search_target *target,
                       const struct audit_entry *entry, struct access access)
{
    struct audit_key first = audit_key_decode(entry->body);
    struct audit_key last = audit_key_decode(entry->body + AUDIT_KEY_SIZE);
    if ((entry->collection != target->collection && entry->collection != KHO_ALL) ||
        (first.group != 0 && first.group != target->tag))
        return;

    /* A STREAM's range includes partitions that it has skipped, so it normally earns no witnesses.
     * A scan earns them with its listings. The stream of a backfill, which names all collections,
     * is the exception. */
    bool exact = (entry->flags & AUDIT_ENTRY_PAGE) == 0 || entry->collection == KHO_ALL;
    for (size_t i = 0; i < ACCESS_WITNESSES && exact && first.group == 0; i++) {
        const struct audit_key *witness = &search->witnesses[i];
        if (position_compare(first, witness->partition, witness->fingerprint) <= 0 &&
            position_compare(last, witness->partition, witness->fingerprint) >= 0)
            access.witnesses |= (uint8_t)(1u << i);
    }

    access.elsewhere = position_compare(first, target->partition, target->to) > 0 ||
                       position_compare(last, target->partition, target->from) < 0;

    /* The bounds let the merge tell the next page of an export from one that is sent again. */
    if (entry->action == AUDIT_ACTION_EXPORT) {
        access.from = first.partition == target->partition ? first.fingerprint : target->from;
        access.to = last.partition == target->partition ? last.fingerprint : target->to;
    }

    access.of_group = first.group != 0;
    access.outcome = first.outcome;
    access.call = first.call;
    access.uncertain =
        first.group == 0 && (position_compare(first, target->partition, target->first) > 0 ||
                             position_compare(last, target->partition, target->last) < 0);

    /* A range that misses the target is kept even outside the period, because it only shows how
     * much its call has covered. */
    if (!access.elsewhere &&
        !periods_overlap((struct period){access.time_ms, access.until_ms}, search->period))
        return;

    /* A range can match several targets. It counts once, for the one that it covers best. */
    struct access *previous =
        search->access_count > 0 ? &search->accesses[search->access_count - 1] : NULL;
    if (previous == NULL || previous->place != access.place)
        *ARRAY_PUSH(search->accesses, search->access_count) = access;
    else if (!access.elsewhere && (previous->elsewhere || previous->uncertain > access.uncertain))
        *previous = access;
}

/* Adds the accesses in the candidate's entry. `offset` is where the scanned items begin in the
 * volume. Returns false if the entry is not there, or is of an unknown shard. */
static bool entry_read(struct search *search, const struct candidate *candidate,
                       const struct item *item, size_t offset)
{
    const struct index_row *row = &candidate->row;
    const struct chain *chain = checkpoint_find(&search->head, &item->incarnation, item->shard);
    struct audit_entry entry, client;
    uint8_t kind = row->bucket == BUCKET_EVENTS ? AUDIT_EVENT
                   : row->is_range              ? AUDIT_RANGE
                                                : AUDIT_KEYS;
    if (chain == NULL || !item_entry(item, row->entry, kind, &entry))
        return false;

    /* `place` identifies the entry within the archive, so that it counts once even if several
     * targets match it. */
    uint64_t time_ms = item_time_ms(item, entry.after_ms);
    struct access access = {.time_ms = time_ms,
                            .until_ms = time_ms,
                            .place =
                                ((uint64_t)search->volume << 32) + offset + row->item + row->entry,
                            .entries = 1,
                            .times = 1,
                            .collection = entry.collection,
                            .kind = kind,
                            .action = entry.action,
                            .flags = entry.flags,
                            .unverified = (item->flaws & FLAW_FORGED) != 0,
                            .source_count = 1,
                            .sources = {(uint32_t)(chain - search->head.chains)}};

    /* An item from an index stands for many pages, and has their number and last time
     * (part_index.h). */
    if (offset == FEEDS_OFFSET) {
        access.entries = access.times = (uint32_t)item->expected;
        access.until_ms = kho_max(time_ms, item->previous_ms);
    }

    size_t first = search->access_count;
    if (first > 0 && kind == AUDIT_RANGE && search->accesses[first - 1].place == access.place)
        first--; /* range_read() may replace that one */
    if (kind == AUDIT_KEYS) {
        keys_read(search, candidate, &entry, access);
    } else if (kind == AUDIT_RANGE) {
        range_read(search, &search->targets[candidate->target], &entry, access);
    } else {
        access.text = body_intern(search, entry.body, entry.body_len);
        *ARRAY_PUSH(search->accesses, search->access_count) = access;
    }

    /* Most candidates concern other keys, and their texts must not be kept. */
    for (size_t i = first; i < search->access_count; i++) {
        if (entry.actor_len > 0)
            search->accesses[i].actor = body_intern(search, entry.actor, entry.actor_len);
        if (item_entry(item, row->client, AUDIT_CLIENT, &client))
            search->accesses[i].client = body_intern(search, client.body, client.body_len);
    }
    return true;
}

static void gap_add(struct search *search, struct gap gap)
{
    if (periods_overlap((struct period){gap.from_ms, gap.until_ms}, search->period))
        *ARRAY_PUSH(search->gaps, search->gap_count) = gap;
}

/* Reads the entry or gap that a candidate points to. Returns false if the volume lacks it. */
static bool candidate_read(struct search *search, const struct candidate *candidate,
                           struct crypto_bytes items, size_t offset)
{
    struct item item;
    if (!item_decode(items, candidate->row.item, &item))
        return false;
    if (candidate->row.bucket != BUCKET_GAPS)
        return entry_read(search, candidate, &item, offset);
    gap_add(search, gap_of(&search->head, &item));
    return true;
}

static int by_position(const void *left, const void *right)
{
    const struct candidate *a = left, *b = right;
    if (a->row.item != b->row.item)
        return compare_numbers(a->row.item, b->row.item);
    if (a->row.entry != b->row.entry)
        return compare_numbers(a->row.entry, b->row.entry);
    return a->target != b->target ? compare_numbers(a->target, b->target)
                                  : compare_numbers(a->row.key, b->row.key);
}

/* The entry that was read last says how far in time the search has come. */
static void entries_fold(struct search *search)
{
    uint64_t now_ms = search->accesses[search->access_count - 1].time_ms;
    size_t count = accesses_fold(search->accesses, search->access_count);
    search->access_count = search->folded_count =
        accesses_take_routines(search->accesses, count, now_ms, &search->routines);
}

/* Reads and removes the candidates. Their rows refer to `items`, which is at `offset` in the
 * volume. Returns false if one of them is not there. */
static bool candidates_read(struct search *search, struct crypto_bytes items, size_t offset)
{
    const struct candidate *all = search->candidates;
    bool intact = true;
    array_sort(search->candidates, search->candidate_count, sizeof *all, by_position);
    for (size_t i = 0; i < search->candidate_count; i++)
        if (i == 0 || by_position(&all[i - 1], &all[i]) != 0)
            intact &= candidate_read(search, &all[i], items, offset);
    search->candidate_count = 0;
    if (search->access_count > 2 * search->folded_count + FOLD_MIN)
        entries_fold(search);
    return intact;
}

/* --- Volumes ---------------------------------------------------------------------------------- */

/* Starts to read the pages of a row, so that the disk can serve many rows at once. */
static void row_prefetch(const struct index_row *row, struct crypto_bytes volume)
{
    const size_t block = (size_t)row->item + ITEM_HEADER, page = (size_t)getpagesize();
    const size_t offsets[] = {row->item, block + row->client, block + row->entry};
    for (size_t i = 0; i < KHO_COUNT_OF(offsets) && offsets[i] < volume.len; i++)
        (void)madvise((void *)(volume.data + offsets[i] / page * page),
                      kho_min(2 * page, volume.len - offsets[i]), MADV_WILLNEED);
}

/* Selects candidates with an index of rows. If that is damaged, adds none and returns false. */
static bool rows_select(struct search *search, struct crypto_bytes index, struct period period,
                        struct crypto_bytes volume)
{
    for (unsigned bucket = 0; bucket < INDEX_BUCKETS; bucket++) {
        if (search->wanted[bucket] &&
            periods_overlap(period, period_of(search, bucket == BUCKET_EVENTS)) &&
            !index_lookup(index, (uint16_t)bucket, row_consider, search)) {
            search->candidate_count = 0;
            return false;
        }
    }
    file_expect_random_reads(volume);
    for (size_t i = 0; i < search->candidate_count; i++)
        row_prefetch(&search->candidates[i].row, volume);
    return true;
}

/* Reads the feeds' pages from an index, if it has them, so that those in the volume are ignored. */
static void pages_read(struct search *search, struct crypto_bytes index)
{
    struct crypto_bytes pages;
    uint8_t *bytes = pack_read(index, PART_INDEX_FEEDS, &pages);
    (void)items_scan(pages, 0, page_consider, search, NULL);
    search->damaged_volumes += !candidates_read(search, pages, FEEDS_OFFSET);
    search->wanted[TERM_FEEDS] = pages.len == 0;
    free(bytes);
}

/* Selects parts with an index of parts. Returns false if that is damaged. */
static bool parts_select(struct search *search, struct crypto_bytes index, struct period period,
                         bool parts[VOLUME_PARTS])
{
    bool terms[TERMS] = {[TERM_NOTES] = true};

    /* Outside the period only the notes matter, because auditing may have been turned off
     * earlier. */
    if (!periods_overlap(period, search->period))
        return part_index_find_others(index, terms, parts);

    /* The index has only the totals of the feeds' pages, so they apply only if the period covers
     * the whole volume. */
    if (search->wanted[TERM_FEEDS] && search->period.from_ms <= period.from_ms &&
        period.until_ms <= search->period.until_ms)
        pages_read(search, index);

    for (size_t i = 0; i < search->target_count; i++) {
        const struct search_target *target = &search->targets[i];

        /* The index knows a key only by the first 16 bits of its fingerprint, which a group
         * shares. */
        if (!part_index_find_keys(index, target->partition, (uint16_t)(target->first.high >> 48),
                                  parts))
            return false;
    }

    /* The notes have a term of their own here, so the other events are needed only on request. */
    memcpy(terms, search->wanted, sizeof terms);
    terms[BUCKET_EVENTS] = search->events;
    return part_index_find_others(index, terms, parts);
}

/* Scans the selected parts of a volume's file, or all if `parts` is NULL, up to `len` uncompressed
 * bytes. Returns false if one of them is damaged. */
static bool parts_read(struct search *search, struct crypto_bytes file, size_t len,
                       const bool *parts)
{
    bool packed = pack_count(file) > 0, intact = len > 0;
    size_t start = 0, end = 0;
    for (uint32_t part = 0; part < VOLUME_PARTS && start < len; part++, start = end) {
        struct crypto_bytes items;
        uint8_t *bytes = NULL;
        end = packed ? pack_offset(file, part + 1) : volume_part_end(file, part, start);
        if (parts != NULL && !parts[part])
            continue;

        if (packed) {
            bytes = pack_read(file, part, &items);
            intact &= bytes != NULL;
        } else {
            items = (struct crypto_bytes){file.data + start, end - start};
        }

        /* A pack may be longer than `len` if its volume has ended since the head was read. */
        items.len = kho_min(items.len, len - start);

        /* Only the first part begins with a checkpoint, which the scan must skip. */
        intact &=
            items_scan(items, part == 0 ? checkpoint_size(items) : 0, row_consider, search, NULL);
        intact &= candidates_read(search, items, start);
        free(bytes);
        file_release_pages(file);
    }

    /* The parts must cover `len`. If an index has selected among them, the last one must end
     * exactly there. */
    return intact && end >= len && (parts == NULL || end == len);
}

/* Returns false if the volume is damaged, or does not have the length that it had. */
static bool volume_read(struct search *search, struct crypto_bytes file, struct crypto_bytes index)
{
    struct summary summary;
    bool packed = pack_count(file) > 0, parts[VOLUME_PARTS] = {0};
    size_t len = packed ? pack_offset(file, pack_count(file)) : file.len, indexed_len = len;

    /* pages_read() may have cleared this for the previous volume. */
    search->wanted[TERM_FEEDS] = search->target_count > 0;

    /* The last volume has no index yet, and only its committed bytes count. */
    if (search->volume == search->head.volume)
        return parts_read(search, file, kho_min(len, search->head.length), NULL) &&
               len >= search->head.length;

    /* Try the index of rows, which fits only an uncompressed volume, and then the index of parts.
     * If neither is usable, all parts are scanned. */
    if (!packed && index_open(index, search->volume, &indexed_len, &summary) &&
        rows_select(search, index, summary.period, file))
        return candidates_read(search, file, 0) && len == indexed_len;
    bool selected = part_index_open(index, search->volume, &indexed_len, &summary) &&
                    parts_select(search, index, summary.period, parts);
    return parts_read(search, file, len, selected ? parts : NULL) && len == indexed_len;
}

static void volumes_read(struct search *search)
{
    struct periods periods;

    /* The periods and the indexes only save work, so the search goes on without them. */
    (void)periods_open(&periods, search->dir, &search->head, false);
    search->volume = periods_next(&periods, search->head.first_volume, search->period);
    while (search->volume <= search->head.volume && search->damaged_volumes < DAMAGED_VOLUMES_MAX) {
        struct path path;
        struct crypto_bytes file, index;
        (void)file_map(index_path(search->dir, search->volume, &path), UINT64_MAX, &index);
        file_expect_random_reads(index);

        /* KHO_ENOTFOUND means that the volume has just expired. After any other error, `file` is
         * empty, which volume_read() reports as damage. */
        int status = archive_map_stored(search->dir, &search->head, NULL, search->volume, &file);
        if (status != KHO_ENOTFOUND &&
            (!volume_read(search, file, index) || file_read_status(file) != 0))
            search->damaged_volumes++;
        file_unmap(&file);
        file_unmap(&index);
        search->volume = periods_next(&periods, search->volume + 1, search->period);
    }
    periods_close(&periods);
}

/* --- The result ------------------------------------------------------------------------------- */

static int by_fingerprint(const void *left, const void *right)
{
    const struct access *a = left, *b = right;
    int order = key_fingerprint_compare(a->fingerprint, b->fingerprint);
    if (order != 0)
        return order;
    if (a->collection != b->collection)
        return compare_numbers(a->collection, b->collection);
    if (a->uncertain != b->uncertain)
        return a->uncertain - b->uncertain;
    return a->elsewhere != b->elsewhere ? a->elsewhere - b->elsewhere
                                        : compare_numbers(a->place, b->place);
}

/* Attributes each uncertain key through the first entry with its fingerprint, which belongs to the
 * searched group if any does. The entries must be sorted by fingerprint. */
static void keys_attribute(struct search *search)
{
    const struct access *first = NULL;
    for (size_t i = 0; i < search->access_count; i++) {
        struct access *entry = &search->accesses[i];
        if (entry->kind != AUDIT_KEYS)
            continue;
        if (first == NULL || first->collection != entry->collection ||
            key_fingerprint_compare(first->fingerprint, entry->fingerprint) != 0)
            first = entry;

        /* A client can craft a key with another's fingerprint. Another group's tag therefore never
         * rules out a request that has returned a record. */
        bool got_record = entry->outcome == AUDIT_OK && (entry->action == AUDIT_ACTION_READ ||
                                                         entry->action == AUDIT_ACTION_STAT);
        if (!first->elsewhere)
            entry->uncertain = first->uncertain;
        else if (!got_record)
            entry->elsewhere = true;
    }
}

/* Drops the keys of other groups, the entries outside their period (period_of()), and duplicates.
 * Ranges that miss the target stay, because they show how much their calls have covered. */
static void entries_filter(struct search *search)
{
    struct access *all = search->accesses;
    size_t kept = 0;
    array_sort(all, search->access_count, sizeof *all, by_fingerprint);
    keys_attribute(search);
    for (size_t i = 0; i < search->access_count; i++) {
        const struct access entry = all[i];
        bool in_period = periods_overlap((struct period){entry.time_ms, entry.time_ms},
                                         period_of(search, entry.kind == AUDIT_EVENT));
        bool duplicate = kept > 0 && entry.place == all[kept - 1].place;
        if (!duplicate && (entry.elsewhere ? entry.kind == AUDIT_RANGE : in_period))
            all[kept++] = entry;
    }
    search->access_count = kept;
}

static void notes_separate(struct search *search)
{
    size_t kept = 0;
    for (size_t i = 0; i < search->access_count; i++) {
        const struct access access = search->accesses[i];
        if (access.kind != AUDIT_EVENT)
            search->accesses[kept++] = access;
        else
            *ARRAY_PUSH(search->notes, search->note_count) = access;
    }
    search->access_count = kept;
}

static void unaudited_select(struct search *search)
{
    for (size_t i = 0; i < search->maps.unaudited_count; i++) {
        const struct unaudited_period *off = &search->maps.unaudited[i];
        bool wanted = false;
        for (size_t k = 0; k < search->target_count; k++)
            wanted |= search->targets[k].collection == off->collection;
        if (!wanted || off->until_ms < search->head.expired_ms ||
            !periods_overlap((struct period){off->from_ms, off->until_ms}, search->period))
            continue;
        *ARRAY_PUSH(search->unaudited, search->unaudited_count) = *off;
    }
}

void search_run(struct search *search)
{
    struct gap gap;

    /* A log that was never collected has no block in any volume, so only the head shows its gap. */
    for (uint32_t i = 0; i < search->head.chain_count; i++)
        if (gap_of_chain(&search->head, &search->head.chains[i], &gap))
            gap_add(search, gap);

    /* Every search needs the gaps, and the events that turned auditing off or on, because both show
     * where entries may be missing. */
    search->wanted[BUCKET_GAPS] = search->wanted[BUCKET_EVENTS] = search->wanted[TERM_NOTES] = true;
    volumes_read(search);
    search->damaged_volumes = (uint32_t)kho_max(search->damaged_volumes, search->lacks_events);

    /* If the earlier entries were folded, the last ones must be too. Otherwise, some routine calls
     * would appear apart from the rest. */
    if (search->folded_count > 0)
        entries_fold(search);

    entries_filter(search);
    search->access_count = accesses_drop_placeholders(search->accesses, search->access_count);
    search->access_count = accesses_merge(search->accesses, search->access_count);
    for (size_t i = 0; i < search->routines.count; i++)
        *ARRAY_PUSH(search->accesses, search->access_count) = search->routines.accesses[i];
    accesses_sort_by_time(search->accesses, search->access_count);

    if (!search->events)
        notes_separate(search);
    unaudited_select(search);
}

void search_fini(struct search *search)
{
    checkpoint_fini(&search->head);
    maps_fini(&search->maps);
    timeline_fini(&search->timeline);
    free(search->accesses);
    free(search->routines.accesses);
    free(search->notes);
    free(search->unaudited);
    free(search->ungrouped);
    free(search->gaps);
    free(search->names);
    free(search->targets);
    free(search->candidates);
    tdestroy(search->texts, free);
}
