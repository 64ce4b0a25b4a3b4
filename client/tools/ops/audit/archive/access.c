/* access.c: decides which entries belong to one access, and what they amount to (access.h).
 *
 * Entries belong together if they have the same client, actor, call id and collection, and are
 * close in time. Each entry has a verb. A verb hides those that are normally steps of it, as a
 * write hides its promises.
 *
 * The client chooses the call id and the actor, so neither can make an access disappear. Different
 * deeds under one id keep their verbs, repetitions are counted, and a later use of the id is a new
 * access. A call that names a key is never bulk or maintenance, and one that has listed only a
 * small range is never bulk. Maintenance is only an admin's claim, so it never includes a call that
 * has received a value. The log cannot tell a stream's next page from a repetition, so the line
 * counts the pages.
 *
 * The transfer of an object is many calls. Those for the records of an upload are added to the line
 * of the transfer, but only where that already says what they have done with the object's data. The
 * line counts the chunks that were sent, because the log cannot tell one chunk from another. */
#include "client/tools/ops/audit/archive/access.h"

#include <inttypes.h>
#include <stdio.h>

#include "client/tools/ops/audit/archive/sort.h"
#include "client/tools/ops/base/memory.h"

enum {
    EVENT_SPAN_MS = 2000, /* the longest time between the shards' entries of one event */
    KEYS_SPAN_MS = 60000, /* the longest time between a call's first and last request for a key */
    PASS_PAUSE_MS = 3600000, /* the longest pause in a repair or a verification */
    LISTING_PAUSE_MS = 86400000,
    TRANSFER_PAUSE_MS = 3600000,
    TRANSFER_LINES_MAX =
        64,               /* how many lines may lie between a transfer's line and its next call */
    STEPS_HIDDEN_MAX = 16 /* a step that is repeated more often is shown although a verb hides it */
};

/* How many calls a process may make between the reading and the copying of a record. */
enum { DIRECT_CALLS_MAX = 1 << 16, BULK_CALLS_MAX = 1 << 22, GROUP_CALLS_MAX = 256 };

#define VERB(name)   (1u << VERB_##name)
#define LOOKUPS      (VERB(LOOKED_UP) | VERB(FAILED))
#define STEPS        (LOOKUPS | VERB(FOUND_NOTHING) | VERB(FAILED_CHANGE))
#define UPLOAD_FLAGS (AUDIT_ENTRY_CHUNK | AUDIT_ENTRY_UPLOAD)
#define LISTINGS     (VERB(LISTED) | VERB(FOLLOWED))
#define VALUES       (VERB(READ) | VERB(SCANNED))
#define CHANGES      (VERB(WROTE) | VERB(DELETED) | VERB(ERASED))

/* For each verb, the later ones that it hides. */
static const uint32_t HIDDEN_BY[VERBS] = {
    [VERB_READ] = STEPS | LISTINGS,
    [VERB_SCANNED] = STEPS | LISTINGS,
    [VERB_ERASED] = STEPS | VERB(LISTED) | VERB(DELETED),
    [VERB_DELETED] = STEPS | VERB(LISTED),
    [VERB_WROTE] = STEPS,
    [VERB_COPIED] = LOOKUPS | LISTINGS,
    [VERB_REFUSED_CHANGE] = STEPS | VERB(REFUSED_LOOKUP),
    [VERB_REFUSED_READ] = LOOKUPS | VERB(REFUSED_LOOKUP),
    [VERB_LISTED] = STEPS,
    [VERB_FOLLOWED] = STEPS,
    [VERB_FOUND_NOTHING] = LOOKUPS,
    [VERB_FAILED_CHANGE] = LOOKUPS,
    [VERB_LOOKED_UP] = VERB(FAILED),
};

/* --- Single entries --------------------------------------------------------------------------- */

/* Returns the verb of an entry. That of an event has no meaning. */
static enum verb verb_of(const struct access *entry)
{
    static const struct {
        enum verb served, denied, failed;
    } verbs[AUDIT_ACTION_END] = {
        [AUDIT_ACTION_PROBE] = {VERB_LOOKED_UP, VERB_REFUSED_LOOKUP, VERB_FAILED},
        [AUDIT_ACTION_PREPARE] = {VERB_LOOKED_UP, VERB_REFUSED_CHANGE, VERB_FAILED},
        [AUDIT_ACTION_STAT] = {VERB_LOOKED_UP, VERB_REFUSED_LOOKUP, VERB_FAILED},
        [AUDIT_ACTION_READ] = {VERB_READ, VERB_REFUSED_READ, VERB_FAILED},
        [AUDIT_ACTION_PUT] = {VERB_WROTE, VERB_REFUSED_CHANGE, VERB_FAILED_CHANGE},
        [AUDIT_ACTION_DELETE] = {VERB_DELETED, VERB_REFUSED_CHANGE, VERB_FAILED_CHANGE},
        [AUDIT_ACTION_COPY] = {VERB_COPIED, VERB_REFUSED_CHANGE, VERB_FAILED},
        [AUDIT_ACTION_ERASE] = {VERB_ERASED, VERB_REFUSED_CHANGE, VERB_FAILED_CHANGE},
        [AUDIT_ACTION_LIST] = {VERB_LISTED, VERB_REFUSED_READ, VERB_FAILED},
        [AUDIT_ACTION_EXPORT] = {VERB_SCANNED, VERB_REFUSED_READ, VERB_FAILED},
        [AUDIT_ACTION_CHANGES] = {VERB_FOLLOWED, VERB_REFUSED_READ, VERB_FAILED},
    };

    if (entry->outcome == AUDIT_DENIED)
        return verbs[entry->action].denied;
    if (entry->outcome == AUDIT_FAILED)
        return verbs[entry->action].failed;
    bool absent = entry->action == AUDIT_ACTION_READ && entry->outcome == AUDIT_ABSENT;
    return absent ? VERB_FOUND_NOTHING : verbs[entry->action].served;
}

/* Returns true if the request named a key or a group, or was denied. Listings and repairs send no
 * such requests, unless they must settle the key. */
static bool is_targeted(const struct access *entry)
{
    if (entry->kind != AUDIT_KEYS)
        return entry->of_group && !entry->elsewhere;
    bool by_fingerprint =
        (entry->flags & AUDIT_ENTRY_NO_KEY) != 0 || entry->action == AUDIT_ACTION_PROBE ||
        entry->action == AUDIT_ACTION_PREPARE || entry->action == AUDIT_ACTION_COPY;
    return !by_fingerprint || entry->outcome == AUDIT_DENIED;
}

/* Returns true if the response may have had a record's header or an object's summary. The listing
 * of a group has no checksums. */
static bool shows_metadata(const struct access *entry)
{
    if (entry->action == AUDIT_ACTION_STAT)
        return entry->outcome == AUDIT_OK && (entry->flags & AUDIT_ENTRY_UPLOAD) == 0;
    return entry->action == AUDIT_ACTION_LIST && !entry->of_group;
}

static bool is_stream_page(const struct access *entry)
{
    return entry->kind == AUDIT_RANGE && (entry->flags & AUDIT_ENTRY_PAGE) != 0;
}

static bool is_by_admin(const struct access *access)
{
    struct audit_client client = {0};
    if (access->client != NULL)
        audit_client_decode(access->client->data, &client);
    return client.role == KHO_ROLE_ADMIN;
}

/* Returns true if the same client and actor have put the key of a deletion soon afterwards. */
static bool is_replaced(const struct access *all, size_t count, size_t index)
{
    const struct access *deletion = &all[index];
    for (const struct access *put = deletion + 1;
         put < all + count && put->collection == deletion->collection &&
         key_fingerprint_compare(put->fingerprint, deletion->fingerprint) == 0;
         put++)
        if (put->action == AUDIT_ACTION_PUT && put->outcome == AUDIT_OK &&
            put->client == deletion->client && put->actor == deletion->actor &&
            put->version.counter > deletion->version.counter &&
            put->time_ms <= deletion->time_ms + KEYS_SPAN_MS)
            return true;
    return false;
}

size_t accesses_drop_placeholders(struct access *accesses, size_t count)
{
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        const struct access *entry = &accesses[i];
        bool keeps_origin = entry->kind == AUDIT_KEYS && entry->action == AUDIT_ACTION_DELETE &&
                            entry->outcome == AUDIT_OK && (entry->flags & AUDIT_ENTRY_AGAIN) != 0;
        if (!keeps_origin || !is_replaced(accesses, count, i))
            accesses[kept++] = *entry;
    }
    return kept;
}

/* Returns true if the call `write` follows `access` in one process, which numbers its calls from a
 * random start. A feed keeps its number for all pages. */
static bool precedes_in_process(const struct access *access, const struct access *write)
{
    /* The listing of a group has only the remainder of its number (client/lib/scan/list.c). */
    if (access->section == SECTION_DIRECT && access->call <= UINT16_MAX)
        return (write->call - (access->call - 1)) % UINT16_MAX < GROUP_CALLS_MAX;
    return write->call - access->call <
           (access->section == SECTION_BULK ? BULK_CALLS_MAX : DIRECT_CALLS_MAX);
}

bool access_is_read_for(const struct access *access, const struct access *write)
{
    return access->client == write->client && is_by_admin(access) && access->call != 0 &&
           precedes_in_process(access, write) &&
           write->time_ms <= access->until_ms + PASS_PAUSE_MS &&
           access->time_ms <= write->until_ms + KEYS_SPAN_MS &&
           ((access->verbs & CHANGES) == 0 || access->claims_rewrite);
}

/* --- The entries of one call ------------------------------------------------------------------ */

static int pairs_compare(const uint64_t (*pairs)[2], size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (pairs[i][0] != pairs[i][1])
            return compare_numbers(pairs[i][0], pairs[i][1]);
    return 0;
}

/* Compares what is equal in all entries of one access. Repair has no call id, so its targeted
 * requests are kept apart from the rest of its work. */
static int call_compare(const struct access *a, const struct access *b)
{
    const uint64_t pairs[][2] = {
        {(uintptr_t)a->client, (uintptr_t)b->client},
        {(uintptr_t)a->actor, (uintptr_t)b->actor},
        {(uintptr_t)a->text, (uintptr_t)b->text},
        {a->text != NULL ? a->action : a->call, b->text != NULL ? b->action : b->call},
        {a->call == 0 && is_targeted(a), b->call == 0 && is_targeted(b)},
        {a->collection, b->collection},
        {a->unverified, b->unverified}};
    return pairs_compare(pairs, KHO_COUNT_OF(pairs));
}

/* Calls in one millisecond may be in different nodes' logs, but a client numbers them in order. */
static int by_time(const void *left, const void *right)
{
    const struct access *a = left, *b = right;
    const uint64_t pairs[][2] = {
        {a->time_ms, b->time_ms}, {a->call, b->call}, {a->place, b->place}};
    return pairs_compare(pairs, KHO_COUNT_OF(pairs));
}

static int by_call(const void *left, const void *right)
{
    int order = call_compare(left, right);
    return order != 0 ? order : by_time(left, right);
}

static uint64_t pause_max_ms(const struct access *listing)
{
    return listing->call != 0 ? LISTING_PAUSE_MS : PASS_PAUSE_MS;
}

/* Returns how many of the `count` entries, which are sorted by call, form the first access. */
static size_t call_length(const struct access *entries, size_t count)
{
    const struct access *first = entries, *targeted = NULL;
    bool lists = false;
    size_t length = 0;
    uint64_t until_ms = first->until_ms;

    /* Without a call id, only events and the entries of admins, who run the repairs, are merged. */
    if (first->call == 0 && first->kind != AUDIT_EVENT && !is_by_admin(first))
        return 1;

    for (; length < count && call_compare(first, &entries[length]) == 0; length++) {
        const struct access *entry = &entries[length];
        uint64_t span_ms = entry->time_ms - first->time_ms;
        lists |= entry->kind == AUDIT_RANGE;
        if (targeted == NULL && is_targeted(entry))
            targeted = entry;

        /* A client may reuse a call id, so time ends an access too. A listing ends only after a
         * pause, but the requests that name a key must be close to the first such one. */
        bool late = lists ? entry->time_ms > until_ms + pause_max_ms(first)
                          : span_ms > (first->kind == AUDIT_EVENT ? EVENT_SPAN_MS : KEYS_SPAN_MS);
        bool late_for_key = targeted != NULL && is_targeted(entry) &&
                            entry->time_ms - targeted->time_ms > KEYS_SPAN_MS;
        if (late || late_for_key)
            break;
        until_ms = kho_max(until_ms, entry->until_ms);
    }
    return length;
}

/* --- Merging ---------------------------------------------------------------------------------- */

static int by_step(const void *left, const void *right)
{
    const struct access *a = left, *b = right;
    const uint64_t pairs[][2] = {{a->elsewhere, b->elsewhere},
                                 {a->fingerprint.high, b->fingerprint.high},
                                 {a->fingerprint.low, b->fingerprint.low},
                                 {verb_of(a), verb_of(b)},
                                 {a->from.high, b->from.high},
                                 {a->from.low, b->from.low},
                                 {a->version.counter, b->version.counter},
                                 {a->version.writer, b->version.writer},
                                 {a->sources[0], b->sources[0]}};
    return pairs_compare(pairs, KHO_COUNT_OF(pairs));
}

static uint32_t times_add(uint32_t a, uint32_t b)
{
    return (uint32_t)kho_min((uint64_t)a + b, UINT32_MAX);
}

/* Returns how often the step of `entry` has been taken, given that `previous` (which may be NULL)
 * has brought the count to `count`. Every value that was sent counts, and so does every version
 * that was stored. Other steps are counted per shard, because a call takes them at each replica. */
static uint32_t step_count(const struct access *entry, const struct access *previous,
                           uint32_t count)
{
    enum verb verb = verb_of(entry);
    bool same = previous != NULL && verb_of(previous) == verb &&
                key_fingerprint_compare(previous->fingerprint, entry->fingerprint) == 0;
    if (!same)
        count = 0;

    /* An uncertain range is taken for the next page or part of a listing. That is no repetition,
     * unless it overlaps the previous one and so returns values again. */
    bool overlaps =
        same && verb == VERB_SCANNED && key_fingerprint_compare(entry->from, previous->to) <= 0;

    /* Each page of a stream is logged with the whole range, so its overlap means nothing. */
    if (is_stream_page(entry))
        return count;
    if (entry->kind == AUDIT_RANGE && entry->uncertain && same && !overlaps)
        return count;

    if (entry->kind != AUDIT_EVENT && (verb == VERB_READ || verb == VERB_SCANNED))
        return count + 1;
    if (same && action_stores(entry->action))
        return count + (previous->version.counter != entry->version.counter ||
                        previous->version.writer != entry->version.writer);

    /* The entries of a shard are adjacent, so the count starts again with each shard. */
    uint32_t times = entry->uncertain ? 1 : entry->times;
    return same && previous->sources[0] == entry->sources[0] ? times_add(count, times) : times;
}

static bool verbs_have(uint32_t verbs, enum verb verb)
{
    return (verbs >> verb & 1) != 0;
}

/* Sets `verbs` and `times`, from all verbs of the entries and the count of each. */
static void verbs_choose(struct access *access, uint32_t verbs, uint32_t counts[VERBS])
{
    /* A service copies a record only as a step of a read, with proof that it is unchanged (R11). */
    bool is_step = (verbs & ~VERB(COPIED)) != 0 && !is_by_admin(access);
    uint32_t hidden = is_step ? VERB(COPIED) : 0;

    /* Reads and scans both send the value, so a call that has done both shows their sum. */
    counts[VERB_READ] += counts[VERB_SCANNED];
    for (enum verb verb = 0; verb < VERBS; verb++)
        if (verbs_have(verbs, verb) && !verbs_have(hidden, verb))
            hidden |= HIDDEN_BY[verb];

    /* A look-up that has succeeded must not pass for a refusal, or for a search in vain. */
    if (access->saw_metadata && (verbs & (VALUES | CHANGES | LISTINGS)) == 0)
        hidden &= ~VERB(LOOKED_UP);

    /* Show the verbs that nothing hides. A step that was repeated suspiciously often is shown in
     * any case, so that a client cannot hide it behind one ordinary request. */
    for (enum verb verb = 0; verb < VERBS; verb++) {
        bool excessive = counts[verb] > STEPS_HIDDEN_MAX && verbs_have(STEPS, verb);
        if (!verbs_have(verbs, verb) || (verbs_have(hidden, verb) && !excessive))
            continue;
        access->verbs |= 1u << verb;
        access->times = (uint32_t)kho_max(access->times, counts[verb]);
    }
}

static bool actor_is(const struct access *access, const char *text)
{
    return kho_bytes_equal(access->actor->data, access->actor->len, text, strlen(text));
}

static enum access_section section_of(const struct access *access, uint32_t verbs)
{
    bool broad = 2 * __builtin_popcount(access->witnesses) >= ACCESS_WITNESSES;
    bool claimed = access->actor != NULL
                       ? actor_is(access, KHO_ACTOR_EXPIRY) || actor_is(access, KHO_ACTOR_SWEEP)
                       : access->call == 0;
    if (claimed && is_by_admin(access) && (verbs & VALUES) == 0)
        return SECTION_MAINTENANCE;
    return broad ? SECTION_BULK : SECTION_DIRECT;
}

/* Adds the sources, the times and the number of an entry. */
static void entry_count(struct access *access, const struct access *entry)
{
    for (size_t i = 0; i < entry->source_count && access->source_count < ACCESS_SOURCES_MAX; i++) {
        size_t known = 0;
        while (known < access->source_count && access->sources[known] != entry->sources[i])
            known++;
        if (known == access->source_count)
            access->sources[access->source_count++] = entry->sources[i];
    }
    access->time_ms = kho_min(access->time_ms, entry->time_ms);
    access->until_ms = kho_max(access->until_ms, entry->until_ms);
    access->entries += entry->entries;
}

static void entry_absorb(struct access *access, const struct access *entry)
{
    entry_count(access, entry);
    access->uncertain &= entry->uncertain;
    access->saw_metadata |= shows_metadata(entry);
    access->chunks += verb_of(entry) == VERB_READ && (entry->flags & AUDIT_ENTRY_CHUNK) != 0;
    access->batches += is_stream_page(entry) ? entry->entries : 0;
}

/* Sets `upload` if the call has accessed only records of an upload, and then names their object.
 * Probes and promises have no key that could tell, but they reveal no value either. */
static void upload_recognise(struct access *access, const struct access *entries, size_t length)
{
    uint32_t objects = 0;
    bool other = false;
    for (const struct access *entry = entries; entry < entries + length; entry++) {
        if (entry->action == AUDIT_ACTION_PROBE || entry->action == AUDIT_ACTION_PREPARE)
            continue;
        uint8_t flags = entry->kind == AUDIT_KEYS ? entry->flags & UPLOAD_FLAGS : 0;
        other |= flags == 0;
        access->upload |= flags;

        /* The entries of an object are adjacent, so each change of the fingerprint counts one. An
         * uncertain entry may be about another group, and does not count. */
        objects +=
            !entry->uncertain &&
            (objects == 0 || key_fingerprint_compare(access->fingerprint, entry->fingerprint) != 0);
        access->fingerprint = entry->fingerprint;
    }

    /* One entry about another record makes this an ordinary access. Otherwise, many chunks share
     * their object's fingerprint, and must not count as repetitions. */
    if (other)
        access->upload = 0;
    if (access->upload != 0) {
        access->records = (uint32_t)kho_max(objects, 1);
        access->times = 1;
    }
}

/* Merges the entries of one call, and reorders them. The result has no entries if none of them is
 * about the searched keys. */
static struct access call_merge(struct access *entries, size_t length)
{
    uint32_t verbs = 0, certain_verbs = 0, counts[VERBS] = {0}, count = 0;
    bool targeted = false, fetched = false, changed = false, repeated = false;

    /* This order makes the repetitions of a step adjacent, so each entry is compared only with the
     * previous one. */
    array_sort(entries, length, sizeof *entries, by_step);
    struct access access = entries[0];
    access.entries = 0;

    for (const struct access *entry = entries; entry < entries + length; entry++) {
        const struct access *previous = entry > entries ? entry - 1 : NULL;
        enum verb verb = verb_of(entry);

        /* An entry about other keys shows only how much of the collection the call has covered. */
        access.witnesses |= entry->witnesses;
        if (entry->elsewhere)
            continue;

        entry_absorb(&access, entry);

        /* Count each key once. A read that may have been of a chunk adds no key. */
        bool may_be_chunk = entry->uncertain && (entry->flags & AUDIT_ENTRY_CHUNK) != 0;
        access.records += entry->kind == AUDIT_KEYS && !may_be_chunk &&
                          (access.records == 0 ||
                           key_fingerprint_compare(entry[-1].fingerprint, entry->fingerprint) != 0);

        /* `repeated` means that one shard has sent the value twice, which hedging does not
         * explain. */
        count = step_count(entry, previous, count);
        repeated |= verb == VERB_READ && count > 1 && previous != NULL &&
                    previous->sources[0] == entry->sources[0];
        counts[verb] = (uint32_t)kho_max(counts[verb], count);
        verbs |= 1u << verb;
        certain_verbs |= entry->uncertain ? 0 : 1u << verb;

        targeted |= is_targeted(entry);
        fetched |= entry->action == AUDIT_ACTION_READ;
        changed |= action_stores(entry->action) && entry->action != AUDIT_ACTION_COPY &&
                   (entry->flags & AUDIT_ENTRY_AGAIN) == 0;
    }

    /* A read's rewrite (R8.7) is logged as a put or a delete with AUDIT_ENTRY_AGAIN. An attested
     * one (R11) is logged as a copy instead. */
    access.claims_rewrite = fetched && !changed && (verbs & (VERB(WROTE) | VERB(DELETED))) != 0;

    /* An event has no verbs and no section, so it needs only its count. */
    access.times = access.kind == AUDIT_EVENT ? counts[verb_of(&access)] : 1;
    if (access.kind == AUDIT_EVENT)
        return access;

    verbs_choose(&access, verbs, counts);

    /* If the value was sent several times, but by different shards and within a short time, the
     * client has probably hedged one read. */
    access.hedged = access.verbs == VERB(READ) && !repeated && !access_lasted(&access);
    access.section = targeted ? SECTION_DIRECT : section_of(&access, verbs);
    /* A feed has certainly covered the key, but what it has fetched may be a neighbour. */
    if (access.section == SECTION_BULK && access.verbs == VERB(READ))
        access.uncertain = (certain_verbs & VERB(READ)) == 0;
    upload_recognise(&access, entries, length);
    return access;
}

/* --- Folding ---------------------------------------------------------------------------------- */

/* Returns a number that is equal for the pages of one call that may be folded, or 0 for an entry
 * that must stay apart. */
static uint32_t page_class(const struct access *entry)
{
    bool only_counted = entry->elsewhere || is_stream_page(entry) ||
                        entry->action == AUDIT_ACTION_LIST || entry->action == AUDIT_ACTION_CHANGES;
    if (entry->kind != AUDIT_RANGE || !only_counted || is_targeted(entry))
        return 0;
    const uint8_t traits[] = {entry->action, entry->flags, entry->outcome,
                              (uint8_t)(2 * entry->elsewhere + entry->uncertain)};
    return kho_load32(traits);
}

static int by_page_class(const void *left, const void *right)
{
    int order = compare_numbers(page_class(left), page_class(right));
    return order != 0 ? order : by_call(left, right);
}

/* Returns one entry for all pages. It continues the count of the shard that has logged the most. */
static struct access pages_fold(struct access *pages, size_t length)
{
    array_sort(pages, length, sizeof *pages, by_step);
    struct access folded = pages[0];
    for (struct access *page = pages + 1; page < pages + length; page++) {
        if (page->sources[0] == page[-1].sources[0])
            page->times = times_add(page->times, page[-1].times);
        if (page->times > folded.times)
            folded = *page;
    }

    folded.entries = 0;
    for (size_t i = 0; i < length; i++) {
        entry_count(&folded, &pages[i]);
        folded.witnesses |= pages[i].witnesses;
    }
    return folded;
}

size_t accesses_fold(struct access *accesses, size_t count)
{
    size_t kept = 0;
    array_sort(accesses, count, sizeof *accesses, by_page_class);
    for (size_t at = 0, class_end = 0, length; at < count; at += length) {
        uint32_t class = page_class(&accesses[at]);
        while (class_end < count && page_class(&accesses[class_end]) == class)
            class_end++;
        length = class != 0 ? call_length(accesses + at, class_end - at) : 1;
        accesses[kept++] = pages_fold(accesses + at, length);
    }
    return kept;
}

static void routine_add(struct routines *routines, const struct access *call)
{
    for (size_t i = 0; i < routines->count; i++) {
        struct access *known = &routines->accesses[i];
        if (known->client == call->client && known->actor == call->actor &&
            known->collection == call->collection && known->section == call->section &&
            known->verbs == call->verbs && known->uncertain == call->uncertain &&
            known->unverified == call->unverified) {
            entry_count(known, call);
            known->times = times_add(known->times, call->times);
            known->combined = true;
            return;
        }
    }
    *ARRAY_PUSH(routines->accesses, routines->count) = *call;
}

/* Returns true if the entries of one call are no longer needed. */
static bool routine_take(struct access *entries, size_t length, uint64_t now_ms,
                         struct routines *routines)
{
    for (size_t i = 0; i < length; i++)
        if (page_class(&entries[i]) == 0 || entries[i].until_ms + LISTING_PAUSE_MS >= now_ms)
            return false;

    const struct access call = call_merge(entries, length);
    if (call.entries == 0)
        return true; /* it has covered only witnesses */
    bool routine = call.section == SECTION_MAINTENANCE ||
                   (call.section == SECTION_BULK && call.verbs == VERB(FOLLOWED));
    if (routine)
        routine_add(routines, &call);
    return routine;
}

size_t accesses_take_routines(struct access *accesses, size_t count, uint64_t now_ms,
                              struct routines *routines)
{
    size_t kept = 0;
    array_sort(accesses, count, sizeof *accesses, by_call);
    for (size_t at = 0, length; at < count; at += length) {
        length = call_length(accesses + at, count - at);
        if (routine_take(accesses + at, length, now_ms, routines))
            continue;
        memmove(accesses + kept, accesses + at, length * sizeof *accesses);
        kept += length;
    }
    return kept;
}

/* --- The calls of one transfer ---------------------------------------------------------------- */

static bool only_reads_chunks(const struct access *access)
{
    return access->upload == AUDIT_ENTRY_CHUNK && access->verbs == VERB(READ);
}

/* The gateway reads a head and its chunks with two clients, whose call ids are unrelated. Within a
 * millisecond, this order therefore puts the reads of chunks last. */
static int by_transfer_step(const void *left, const void *right)
{
    const struct access *a = left, *b = right;
    const uint64_t pairs[][2] = {{a->time_ms, b->time_ms},
                                 {only_reads_chunks(a), only_reads_chunks(b)}};
    int order = pairs_compare(pairs, KHO_COUNT_OF(pairs));
    return order != 0 ? order : by_time(left, right);
}

/* Returns true if `call` continues the transfer in `line`. The line of an upload has `upload` set
 * until the head is written. */
static bool transfer_continues(const struct access *line, const struct access *call)
{
    bool same_object =
        call->records == 1 && key_fingerprint_compare(line->fingerprint, call->fingerprint) == 0;
    if (line->client != call->client || line->actor != call->actor ||
        line->collection != call->collection || line->unverified != call->unverified ||
        line->uncertain != call->uncertain || call->time_ms > line->until_ms + TRANSFER_PAUSE_MS)
        return false;

    /* A download reads its chunks after the head. A bulk reader may read those of any object. */
    if (call->upload != 0 && call->verbs == VERB(READ) && (line->verbs & VERB(READ)) != 0)
        return same_object || line->section == SECTION_BULK;
    if (!same_object)
        return false;

    /* A writer also reads and deletes its marker, which has none of the data. */
    if (call->upload == AUDIT_ENTRY_UPLOAD && line->began_upload &&
        (call->verbs & ~(STEPS | VERB(READ) | VERB(DELETED))) == 0)
        return true;

    /* An unfinished upload takes further writes, up to its head. Any other line about an upload's
     * records takes only calls that would not change what it says. */
    if (line->upload != 0 && line->began_upload)
        return (call->verbs & ~(STEPS | VERB(WROTE))) == 0;
    return line->upload != 0 && call->upload != 0 && line->verbs == call->verbs;
}

static void line_extend(struct access *line, const struct access *next)
{
    line->until_ms = kho_max(line->until_ms, next->until_ms);
    line->entries += next->entries;
    line->chunks += next->chunks;
    line->batches += next->batches;
    line->saw_metadata |= next->saw_metadata;
}

/* Adds each call of a transfer to its first one. Returns the new count. */
static size_t transfers_merge(struct access *accesses, size_t count)
{
    size_t kept = 0;
    for (size_t at = 0; at < count; at++) {
        const struct access *call = &accesses[at];
        struct access *line = NULL;

        /* Other accesses may lie between the calls of a transfer, so search the recent lines,
         * newest first. */
        for (size_t i = kept; line == NULL && i > 0 && kept - i < TRANSFER_LINES_MAX; i--)
            if (transfer_continues(&accesses[i - 1], call))
                line = &accesses[i - 1];

        if (line == NULL) {
            accesses[kept] = *call;
            accesses[kept++].began_upload = call->upload != 0 && call->verbs == VERB(WROTE);
            continue;
        }

        line_extend(line, call);
        /* A marker has the object's metadata, and a part's record has its checksums. */
        line->saw_metadata |= call->upload == AUDIT_ENTRY_UPLOAD && (call->verbs & VERB(READ)) != 0;

        /* The write of the head completes the upload. */
        if (call->upload == 0 && (call->verbs & VERB(WROTE)) != 0)
            line->upload = 0;
    }
    return kept;
}

size_t accesses_merge(struct access *accesses, size_t count)
{
    size_t kept = 0;
    array_sort(accesses, count, sizeof *accesses, by_call);
    for (size_t at = 0, length; at < count; at += length) {
        length = call_length(accesses + at, count - at);
        accesses[kept] = call_merge(accesses + at, length);
        kept += accesses[kept].entries > 0;
    }
    array_sort(accesses, kept, sizeof *accesses, by_transfer_step);
    kept = transfers_merge(accesses, kept);
    accesses_sort_by_time(accesses, kept);
    return kept;
}

void accesses_sort_by_time(struct access *accesses, size_t count)
{
    array_sort(accesses, count, sizeof *accesses, by_time);
}

/* --- The fields of an access ------------------------------------------------------------------ */

struct sender access_sender(const struct access *access)
{
    const struct crypto_bytes *actor = access->actor;
    struct audit_client client = {0};
    struct sender sender = {0};
    if (access->client != NULL)
        audit_client_decode(access->client->data, &client);

    /* If the entry has only the id of the purpose, that is shown instead. */
    if (client.purpose[0] == '\0' && client.purpose_id != 0)
        snprintf(client.purpose, sizeof client.purpose, "#%016" PRIx64, client.purpose_id);

    /* These texts come from a node, so they must be made safe to print. An official's name stays as
     * it is if it is plain UTF-8 text. */
    bytes_escape(client.name, strlen(client.name), &sender.name);
    bytes_escape(client.purpose, strlen(client.purpose), &sender.purpose);
    if (actor != NULL && utf8_is_text(actor->data, actor->data + actor->len))
        memcpy(sender.actor.text, actor->data, actor->len);
    else if (actor != NULL)
        bytes_escape(actor->data, actor->len, &sender.actor);

    sender.role = kho_role_name(client.role);
    if (client.role != KHO_ROLE_NONE)
        hex_encode(client.fingerprint, sizeof client.fingerprint, sender.certificate);
    return sender;
}

const char *access_action_name(const struct access *access)
{
#define ACTION_NAME(name, text) [AUDIT_ACTION_##name] = text,
    static const char *const names[AUDIT_ACTION_END] = {AUDIT_ACTIONS(ACTION_NAME)};
#undef ACTION_NAME
    const size_t len = strlen(AUDIT_COUNT_PREFIX);
    bool counts = access->action == AUDIT_ACTION_ADMIN && access->text != NULL &&
                  access->text->len >= len &&
                  memcmp(access->text->data, AUDIT_COUNT_PREFIX, len) == 0;
    return counts ? "count" : names[access->action];
}

uint64_t access_map_epoch(const struct access *event)
{
    static const char WORDS[] = "map of epoch ";
    char start[sizeof WORDS + 20] = "";
    if (event->kind == AUDIT_EVENT && event->action == AUDIT_ACTION_MAP)
        memcpy(start, event->text->data, kho_min(event->text->len, sizeof start - 1));
    return strncmp(start, WORDS, strlen(WORDS)) == 0 ? strtoull(start + strlen(WORDS), NULL, 10)
                                                     : 0;
}

struct access_nodes access_nodes(const struct access *access, const struct checkpoint *head)
{
    struct access_nodes nodes = {.count = 0};
    for (size_t i = 0; i < access->source_count; i++) {
        const char *name = head->chains[access->sources[i]].node;
        size_t at = 0;
        while (at < nodes.count && strcmp(nodes.names[at], name) < 0)
            at++;
        if (at < nodes.count && strcmp(nodes.names[at], name) == 0)
            continue;
        memmove(nodes.names + at + 1, nodes.names + at, (nodes.count - at) * sizeof name);
        nodes.names[at] = name;
        nodes.count++;
    }
    return nodes;
}

/* --- Summaries -------------------------------------------------------------------------------- */

/* The page withholds the official of an uncertain access, so that one counts as another. */
static bool same_sender(const struct access *a, const struct access *b)
{
    if (a->actor != b->actor || a->uncertain != b->uncertain)
        return false;
    const struct sender first = access_sender(a), second = access_sender(b);
    return strcmp(first.name.text, second.name.text) == 0 && strcmp(first.role, second.role) == 0 &&
           strcmp(first.purpose.text, second.purpose.text) == 0;
}

/* A remark that plays one access down must not come to cover another. */
static bool can_combine(const struct access *a, const struct access *b)
{
    return a->section == b->section && a->site == b->site && a->collection == b->collection &&
           (a->section == SECTION_DIRECT || a->verbs == b->verbs) &&
           a->unverified == b->unverified && a->upload == b->upload &&
           a->claims_rewrite == b->claims_rewrite && same_sender(a, b);
}

size_t accesses_summarise(struct access *accesses, size_t count)
{
    struct access *run = NULL; /* the first of the latest adjacent direct accesses of one sender */
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        struct access next = accesses[i], *line = accesses;

        /* A direct access may join only the current run, so that the order of different senders
         * stays visible. Any other access may join any earlier line. */
        if (next.section == SECTION_DIRECT) {
            next.continues = run != NULL && same_sender(run, &next);
            line = run = next.continues ? run : accesses + kept;
        }

        while (line < accesses + kept && !can_combine(line, &next))
            line++;
        if (line == accesses + kept) {
            accesses[kept++] = next;
            continue;
        }

        /* The accesses may share keys, so the larger number of records is all that is certain. */
        line_extend(line, &next);
        line->verbs |= next.verbs;
        if ((line->verbs & VERB(REFUSED_READ)) != 0)
            line->verbs &= ~VERB(REFUSED_LOOKUP); /* both have the same words */
        line->times = times_add(line->times, next.times);
        line->records = kho_max(line->records, next.records);
        line->hedged = false;
        line->combined = true;
    }
    return kept;
}
