/* history.c: see history.h. Each part takes four steps:
 *
 * 1. The points after the base, and then the feed, supply the changed keys and their newest states.
 * 2. The archive supplies the writer of each newest state, and the last other write below it.
 * 3. All points supply the saved state.
 * 4. If the archive has gaps, the later points show which keys nobody has written during them.
 *
 * Only the points of this very collection count, under any of its names. Those of a predecessor can
 * have states that a restore or a failover has discarded. */
#include "client/tools/ops/undo/history.h"

#include <internal/base/aged_version.h>
#include <internal/base/clock.h>

#include "client/tools/ops/audit/archive/sort.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/copy.h"

#define HASHES       (UINT64_C(1) << 32)
#define ACTOR_PREFIX "kho undo of "
enum { RESTART_LEAD_MS = 10000 }; /* R8.3 */
enum { BYTES_PER_BUCKET = 256 };
enum { TOUCHES_MAX = 1024 }; /* how often the sweep can plausibly raise one origin's writer id */
enum { PART_FULL = 1 };
enum { START_DIGITS = 13 }; /* of the time that ends an undo's actor */

int history_compare(const struct history *history, struct kho_version a, struct kho_version b)
{
    if (a.counter != b.counter)
        return compare_numbers(a.counter, b.counter);

    /* The archive has the ballot of an aged version, which differs only in its writer id. The
     * ballot stands for the first origin, which a write-back may have raised since. */
    if (aged_is_near_writer(a.writer) && b.writer >= AGED_BALLOT_WRITER_MIN)
        b.writer = AGED_WRITER;
    else if (aged_is_near_writer(b.writer) && a.writer >= AGED_BALLOT_WRITER_MIN)
        a.writer = AGED_WRITER;

    bool touched = kho_max(a.writer, b.writer) - kho_min(a.writer, b.writer) < TOUCHES_MAX;
    return history->settings.objects && touched ? 0 : compare_numbers(a.writer, b.writer);
}

static bool in_period(const struct history *history, struct kho_version version)
{
    uint64_t time_ms = object_version_ms(version);
    return history->options->since_ms <= time_ms && time_ms <= history->options->until_ms;
}

static struct key_state state_of(const struct kho_result *record)
{
    return (struct key_state){record->version, record->expires_s, !record->deleted};
}

/* --- The points ------------------------------------------------------------------------------- */

/* Returns the header of the catalog's entry `index` if it is a point of the collection, or NULL. */
static const struct point *own_point(const struct history *history, size_t index)
{
    const struct point *point = &history->inventory->points[index].header;
    const struct identity own = identity_of(history->remote->cluster, history->settings.id);
    return identity_equal(point_identity(point), own) ? point : NULL;
}

/* Works like own_point(), for the points after the base. */
static const struct point *later_point(const struct history *history, size_t index)
{
    const struct point *point = own_point(history, index);
    return point != NULL && point->ended_ms >= history->options->since_ms ? point : NULL;
}

/* Returns the time before which the point and its predecessors have every applied write (R9). */
static uint64_t covered_ms(const struct point *point)
{
    return kho_min(kho_feed_cursor_time_ms(&point->to), point->started_ms);
}

/* Returns true if the point, which may be NULL, has all changes from `cursor` to a later time. */
static bool continues(const struct point *point, const struct kho_feed_cursor *cursor)
{
    uint64_t time_ms = kho_feed_cursor_time_ms(cursor);
    return point != NULL && kho_feed_cursor_time_ms(&point->from) != 0 &&
           kho_feed_cursor_time_ms(&point->from) <= time_ms &&
           kho_feed_cursor_time_ms(&point->to) > time_ms;
}

/* Sets history->base to the chain of the last point that ended before the period. */
static int base_find(struct history *history, struct ops_error *error)
{
    const struct catalog *catalog = &history->inventory->catalog;
    const struct catalog_entry *last = NULL;
    uint64_t ended_ms = 0;
    struct small_text since;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct point *point = own_point(history, i);
        if (point != NULL && later_point(history, i) == NULL && point->ended_ms >= ended_ms) {
            last = &catalog->entries[i];
            ended_ms = point->ended_ms;
        }
    }

    if (last != NULL) {
        /* If one of the next points is missing or unreadable, the base may have outdated states. */
        int rc = catalog_chain_at(catalog, last, history->options->since_ms,
                                  &(struct point_chain){0}, error);
        return rc != 0 ? rc : catalog_chain(catalog, last, &history->base, error);
    }

    return ops_fail(error, KHO_ENOCOLLECTION,
                    "%s has no point of %s that ended before %s; choose a later --since, or use "
                    "'kho restore --at' if a restore or a failover has replaced the collection",
                    catalog->dir, history->settings.name,
                    zoned_time(history->options->since_ms, &since));
}

struct reading {
    const struct undo_options *options;
    history_visit_fn visit;
    void *arg;
    struct ops_progress progress;
    int status; /* the latest result of `visit` */
};

static bool block_cb(void *arg, const struct point_block *block)
{
    struct reading *reading = arg;
    for (size_t i = 0; reading->status == 0 && i < block->count; i++)
        reading->status = reading->visit(&block->records[i], reading->arg);
    reading->progress.records += block->count;
    reading->progress.bytes += block->raw.len;
    ops_progress(reading->options->observer, &reading->progress);
    return reading->status == 0 && (reading->options->plan || reading->options->proceed());
}

/* Selects the keys that the undo may change. Before the keys are known, it selects the changes. */
static struct point_selection selection_of(const struct history *history)
{
    struct point_selection wanted = {.separator = history->settings.separator};
    for (const struct changed_key *key = history->keys; key != NULL; key = key->next)
        if (key->affected || key->undated)
            point_selection_add(&wanted, key->bytes, key->len);
    if (wanted.buckets == NULL)
        wanted.since_ms = history->options->since_ms;
    return wanted;
}

int history_read_points(const struct history *history, unsigned points, const char *what,
                        history_visit_fn visit, void *arg, struct ops_error *error)
{
    const struct catalog *catalog = &history->inventory->catalog;
    struct reading reading = {history->options, visit, arg, {.what = what}, 0};
    struct ops_error failure;
    struct point_selection wanted = selection_of(history);
    struct point_chain base = history->base;

    /* The catalog's progress is turned off, because block_cb() reports that of the whole pass. */
    const struct ops_observer *observer = history->options->observer;
    struct ops_observer warnings = observer != NULL ? *observer : (struct ops_observer){0};
    warnings.progress = NULL;
    base.wanted = &wanted;

    int rc = (points & POINTS_BASE) != 0
                 ? catalog_read_chain(&base, block_cb, &reading, &warnings, &failure)
                 : 0;
    for (size_t i = 0; rc == 0 && i < catalog->count; i++) {
        const struct point_chain one = {
            .first = &catalog->entries[i], .last = &catalog->entries[i], .wanted = &wanted};
        if ((points & POINTS_LATER) != 0 && later_point(history, i) != NULL)
            rc = catalog_read_chain(&one, block_cb, &reading, &warnings, &failure);
    }

    ops_progress(history->options->observer, NULL);
    point_selection_fini(&wanted);

    /* If the visitor has ended the pass, the catalog's message must not replace the visitor's
     * own. */
    if (rc != 0 && reading.status == 0)
        *error = failure;
    return reading.status != 0 ? reading.status : rc;
}

/* --- The keys --------------------------------------------------------------------------------- */

static struct key_tag tag_of(const struct history *history, const void *key, size_t key_len)
{
    if (history->options->archive != NULL)
        return writes_key_tag(&history->writes, key, key_len);
    XXH128_hash_t hash = XXH3_128bits_withSeed(key, key_len, history->base.point.id);
    return (struct key_tag){hash.high64, hash.low64};
}

static bool in_part(const struct history *history, struct key_tag tag)
{
    return tag.high % HASHES - history->part_from < history->part_width;
}

/* Returns the link that points to the key with this tag, or that would. */
static struct changed_key **link_of(const struct history *history, struct key_tag tag)
{
    struct changed_key **link = &history->buckets[tag.high % history->bucket_count];
    while (*link != NULL && ((*link)->tag.high != tag.high || (*link)->tag.low != tag.low))
        link = &(*link)->next_in_bucket;
    return link;
}

struct changed_key *history_find(const struct history *history, const void *key, size_t key_len)
{
    struct changed_key *found = *link_of(history, tag_of(history, key, key_len));
    return found != NULL && kho_bytes_equal(found->bytes, found->len, key, key_len) ? found : NULL;
}

static void keys_clear(struct history *history)
{
    for (struct changed_key *key; (key = history->keys) != NULL; free(key))
        history->keys = key->next;
    free(history->buckets);
    history->buckets = NULL;
    history->bytes = 0;
}

/* --- Step 1 ----------------------------------------------------------------------------------- */

/* Notes a key of this part that has changed since the period began, with its newest state. Of an
 * object, only the head counts. Returns PART_FULL if the part needs too much memory and can still
 * be halved, else 0. */
static int change_cb(const struct kho_result *record, void *arg)
{
    struct history *history = arg;
    if (object_version_ms(record->version) < history->options->since_ms ||
        (history->settings.objects && !object_key_is_head(record->key, record->key_len)))
        return 0;
    const struct key_tag tag = tag_of(history, record->key, record->key_len);
    if (!in_part(history, tag))
        return 0;

    struct changed_key **link = link_of(history, tag), *key = *link;
    if (key == NULL) {
        key = abort_if_null(malloc(sizeof *key + record->key_len));
        *key = (struct changed_key){.next = history->keys, .tag = tag, .len = record->key_len};
        memcpy(key->bytes, record->key, key->len);
        *link = history->keys = key;
        history->bytes += sizeof *key + key->len;
    }

    if (history_compare(history, record->version, key->newest.version) > 0)
        key->newest = state_of(record);

    /* With an archive, write_cb() decides which keys are affected. */
    key->affected |= history->options->archive == NULL && in_period(history, record->version);
    return history->bytes > history->options->memory_max && history->part_width > 1 ? PART_FULL : 0;
}

/* Advances the cursor as far as the points have all changes after it. */
static void cursor_follow(const struct history *history, struct kho_feed_cursor *cursor)
{
    for (size_t i = 0; i < history->inventory->catalog.count; i++) {
        const struct point *point = later_point(history, i);
        if (continues(point, cursor))
            *cursor = point->to;
    }
}

/* Advances an outdated cursor to the next point, which lacks the deletions in between. Returns
 * false if there is none. */
static bool cursor_skip(struct history *history, struct kho_feed_cursor *cursor)
{
    uint64_t from_ms = kho_feed_cursor_time_ms(cursor), to_ms = UINT64_MAX;
    struct small_text from, to;
    for (size_t i = 0; i < history->inventory->catalog.count; i++) {
        const struct point *point = later_point(history, i);
        uint64_t time_ms = point != NULL ? kho_feed_cursor_time_ms(&point->to) : 0;
        if (time_ms > from_ms && time_ms < to_ms) {
            *cursor = point->to;
            to_ms = time_ms;
        }
    }

    /* Each part meets the same gap, so only the first one warns. */
    if (to_ms != UINT64_MAX && from_ms <= history->options->until_ms && history->part_from == 0) {
        history->result->deletions_lost = true;
        ops_warn(history->options->observer,
                 "warning: no point of %s has the deletions from %s to %s, so they stay; look for "
                 "such records in a copy from 'kho restore --at --as'",
                 history->settings.name, zoned_time(from_ms, &from), zoned_time(to_ms, &to));
    }
    return to_ms != UINT64_MAX;
}

/* Returns 0, PART_FULL or an error. */
static int changes_read(struct history *history, struct ops_error *error)
{
    struct kho_feed_cursor cursor = history->base.point.to;
    unsigned failures = 0;

    keys_clear(history);
    history->buckets = abort_if_null(calloc(history->bucket_count, sizeof *history->buckets));
    int rc = history_read_points(history, POINTS_LATER, "find changes", change_cb, history, error);
    if (rc != 0)
        return rc;

    /* The feed supplies what no point has yet. If its cursor has expired, it goes on from a later
     * point. */
    do {
        cursor_follow(history, &cursor);
        rc = object_feed_round(&history->store, &cursor, change_cb, history);
    } while (rc == KHO_ECURSOR ? cursor_skip(history, &cursor)
                               : rc < 0 && copy_retry(rc, &failures));

    if (rc < 0)
        ops_fail(error, rc, "cannot read the changes of %s: %s", history->settings.name,
                 rc == KHO_ECURSOR ? "its latest point is too old; back it up first"
                                   : ops_strerror(rc));
    return rc;
}

/* --- Step 2 ----------------------------------------------------------------------------------- */

static void keep_first(const struct history *history, struct kho_version *first,
                       struct kho_version version)
{
    if (first->counter == 0 || history_compare(history, version, *first) < 0)
        *first = version;
}

static void keep_last(const struct history *history, struct key_state *last, struct key_state state)
{
    if (history_compare(history, state.version, last->version) > 0)
        *last = state;
}

/* Returns true for a write that is selected unless it follows the period. */
static bool is_by_writer(const struct history *history, const struct logged_write *write)
{
    const struct undo_options *options = history->options;
    return object_version_ms(write->ballot) >= options->since_ms && !write->by_expiry &&
           !write->by_sweep &&
           (options->writer == NULL || (write->client.role == options->role &&
                                        strcmp(write->client.name, options->writer) == 0));
}

/* A ballot can be ahead of the time at which it was logged (R8.3, R15). */
static bool is_selected(const struct history *history, const struct logged_write *write)
{
    return is_by_writer(history, write) &&
           kho_min(object_version_ms(write->ballot), write->time_ms) <=
               history->options->versions_until_ms;
}

static bool is_undo(const struct logged_write *write)
{
    return write->client.role == KHO_ROLE_ADMIN && write->actor_len > strlen(ACTOR_PREFIX) &&
           memcmp(write->actor, ACTOR_PREFIX, strlen(ACTOR_PREFIX)) == 0;
}

/* Returns true for a write by an undo that may have brought a selected state back. That is an undo
 * of the same writer with a later start, or one of another writer that has written the `newest`
 * state. */
static bool may_reinstate(const struct history *history, const struct logged_write *write,
                          bool newest)
{
    size_t len = strlen(history->actor);
    if (len == 0 || !is_undo(write))
        return false;
    bool same_writer =
        write->actor_len == len && memcmp(write->actor, history->actor, len - START_DIGITS) == 0;
    return same_writer ? memcmp(write->actor, history->actor, len) > 0 : newest;
}

/* Returns true for a delete by the expiry that may belong to a selected value (R17.1). If writers
 * choose the expiry times, such a delete can come at any time after the period too. */
static bool may_expire_selected(const struct history *history, const struct logged_write *write)
{
    return write->by_expiry && write->deletes &&
           object_version_ms(write->ballot) >= history->options->since_ms &&
           (history->settings.expiry || in_period(history, write->ballot));
}

/* Enters a write in the history of its key. */
static void write_note(const struct history *history, struct changed_key *key,
                       const struct logged_write *write)
{
    const struct key_state state = {.version = write->ballot, .has_value = !write->deletes};
    const bool expires = may_expire_selected(history, write);
    const int order = history_compare(history, write->ballot, key->newest.version);
    const bool is_older = order < 0, is_newest = order == 0, up_to_newest = order <= 0;

    if (write->kind == LOGGED_REWRITE) {
        /* It changes no value, but may complete an earlier write; see is_logged_since(). */
        if (is_older)
            key->rewritten_ms = kho_max(key->rewritten_ms, object_version_ms(write->ballot));
    } else if (is_selected(history, write)) {
        key->affected = true;
        keep_first(history, &key->first_selected, write->ballot);
        if (up_to_newest && history_compare(history, write->ballot, key->last_selected) > 0)
            key->last_selected = write->ballot;
        if (is_newest && write->kind == LOGGED_NEW) {
            key->writer = WRITER_SELECTED;
            key->logged_ms = write->time_ms;
        }
    } else if (up_to_newest && (expires || may_reinstate(history, write, is_newest))) {
        /* It is selected if the write before it is, which derived_attribute() decides. */
        if (expires)
            keep_first(history, &key->first_expiry, write->ballot);
        if (is_newest) {
            key->writer = WRITER_DERIVED;
            key->by_undo = !expires;
            key->logged_ms = write->time_ms;
        }
    } else if (is_older && is_undo(write)) {
        keep_first(history, &key->first_undo, write->ballot);
        keep_last(history, &key->last_undo, state);
    } else if (is_older) {
        /* It may be the earlier state. One of the selected writer is kept apart, because a slow
         * replica may merely have logged it after the period. */
        keep_last(history, is_by_writer(history, write) ? &key->last_late : &key->logged, state);
    } else if (key->writer == WRITER_UNKNOWN && (is_newest || write->kind == LOGGED_OLD_ORIGIN)) {
        /* A write that keeps an old origin has a ballot above the version that it stores. */
        key->writer = WRITER_OTHER;
    }
}

/* Receives the logged writes, in any order and once per replica. */
static void write_cb(const struct logged_write *write, void *arg)
{
    const struct history *history = arg;
    struct changed_key *key = *link_of(history, write->key);
    bool keeps_origin = write->kind == LOGGED_OLD_ORIGIN;

    /* A selected write that has kept an origin from before the period does not appear as a change,
     * so it can only be reported. */
    if (key == NULL) {
        history->result->writes_missed |=
            keeps_origin && in_part(history, write->key) && is_selected(history, write);
        return;
    }

    /* Of the writes before the base, only a new one matters, because a later rewrite may complete
     * it. The sweep raises an object's origin without changing the object. */
    bool before_base = object_version_ms(write->ballot) < history->writes.period.from_ms;
    if ((before_base && write->kind != LOGGED_NEW) || (keeps_origin && write->by_sweep))
        return;
    write_note(history, key, write);
}

/* The expiry of a selected value is part of the damage, because its writer has chosen the time. So
 * is the state to which a narrower undo, or the undo of an undo, has reverted it. */
static void derived_attribute(const struct history *history, struct changed_key *key)
{
    if (history_compare(history, key->first_expiry, key->first_selected) < 0 &&
        history_compare(history, key->first_expiry, key->logged.version) > 0)
        key->logged = (struct key_state){.version = key->first_expiry};
    if (key->writer == WRITER_DERIVED)
        key->writer = history_compare(history, key->last_selected, key->logged.version) > 0
                          ? WRITER_SELECTED
                          : WRITER_OTHER;
}

/* Returns how far a version of the period may be ahead. A single restart can leave no trace.
 * Several restarts or a clock fault (R15) put the cursors of the points around the period ahead. */
static uint64_t lead_find(const struct history *history)
{
    uint64_t until_ms = history->options->until_ms, lead_ms = 0;
    for (size_t i = 0; i < history->inventory->catalog.count; i++) {
        const struct point *point = own_point(history, i),
                           *previous = i > 0 ? own_point(history, i - 1) : NULL;
        if (point == NULL || point->ended_ms < history->base.point.ended_ms ||
            (previous != NULL && covered_ms(previous) > until_ms))
            continue;
        uint64_t cursor_ms = kho_feed_cursor_time_ms(&point->to);
        if (cursor_ms > point->ended_ms) /* the lead may have shrunk since the period ended */
            lead_ms = kho_max(lead_ms, cursor_ms - kho_min(point->ended_ms, until_ms));
    }
    return lead_ms + RESTART_LEAD_MS;
}

/* Returns true if the newest version follows the period and is not logged, but may be ahead or be
 * that of a selected value's expiry (R17.7). */
static bool is_undated(const struct history *history, const struct changed_key *key)
{
    const struct undo_options *options = history->options;
    struct period written = history->writes.period;
    uint64_t time_ms = object_version_ms(key->newest.version);

    bool audited = options->archive != NULL;
    if (key->writer != WRITER_UNKNOWN || time_ms <= options->until_ms)
        return false;
    if (history->settings.expiry && !key->newest.has_value && (key->affected || !audited))
        return true;

    /* The write happened at most `lead_ms` before its version's time. A version that is still ahead
     * may be of any age, so it does not narrow the period. */
    if (time_ms <= wall_clock_ms() + CLOCK_LAG_MAX_MS)
        written.from_ms = kho_max(written.from_ms + history->lead_ms, time_ms) - history->lead_ms;
    return written.from_ms <= written.until_ms &&
           !(audited && writes_are_complete(&history->writes, written));
}

/* Returns true if the archive has every applied write from `from_ms` to the key's selected one. A
 * rewrite in that time can complete an earlier write that only one replica has logged. */
static bool is_logged_since(const struct history *history, const struct changed_key *key,
                            uint64_t from_ms)
{
    const struct writes *writes = &history->writes;
    if (key->rewritten_ms >= from_ms)
        return writes_are_gapless(writes, (struct period){writes->period.from_ms, key->logged_ms});
    return writes_are_complete(writes, (struct period){from_ms, key->logged_ms});
}

/* Decides who has written each key's newest state, and which logged write is its earlier state. */
static void writers_find(struct history *history)
{
    const struct writes *writes = &history->writes;
    bool audited = history->options->archive != NULL;
    if (audited)
        writes_read(&history->writes, write_cb, history);
    for (struct changed_key *key = history->keys; key != NULL; key = key->next) {
        if (key->writer != WRITER_SELECTED) /* otherwise that replica was merely slow */
            keep_last(history, &key->logged, key->last_late);

        /* The write of another undo can be the earlier state. That does not apply if an undo has
         * written the newest state too, and all undos follow the last selected write. */
        if (!key->by_undo || history_compare(history, key->first_undo, key->last_selected) < 0)
            keep_last(history, &key->logged, key->last_undo);

        /* Without a rewrite, the base has every applied write below its cursor (R9). */
        if (key->rewritten_ms == 0 &&
            object_version_ms(key->logged.version) < writes->period.from_ms)
            key->logged = (struct key_state){0};

        derived_attribute(history, key);
        key->undated = is_undated(history, key);

        /* Without an archive, the version alone selects a write (R17.1). With one, a gap may hide
         * the earlier state of a selected key (R17.3). A write in the period whose writer is
         * unknown may be a selected one, so its key counts as affected. */
        if (key->writer != WRITER_SELECTED && !in_period(history, key->newest.version))
            key->writer = WRITER_OTHER;
        else if (!audited)
            key->writer = WRITER_SELECTED;
        else if (key->writer == WRITER_SELECTED)
            key->in_gap = !is_logged_since(history, key, writes->period.from_ms);
        key->affected |= key->writer == WRITER_UNKNOWN;
    }
}

/* --- Step 3 ----------------------------------------------------------------------------------- */

/* A state in the base is from before the period, even if its version is ahead (R15). */
static int base_cb(const struct kho_result *record, void *history)
{
    struct changed_key *key = history_find(history, record->key, record->key_len);
    if (key != NULL && history_compare(history, record->version, key->saved.version) > 0)
        key->saved = state_of(record);
    return 0;
}

static int later_cb(const struct kho_result *record, void *arg)
{
    const struct history *history = arg;
    const struct changed_key *key = history_find(history, record->key, record->key_len);
    if (key == NULL)
        return 0;
    /* An admin who accepts the gaps selects only the writes that the archive has. */
    bool accepted = key->in_gap && history->options->accept_gaps &&
                    history_compare(history, record->version, key->first_selected) < 0;
    bool earlier = object_version_ms(record->version) < history->options->since_ms ||
                   history_compare(history, record->version, key->logged.version) <= 0;
    return earlier || accepted ? base_cb(record, arg) : 0;
}

/* --- Step 4 ----------------------------------------------------------------------------------- */

/* A pass over the points that continue the base without a break. */
struct succession {
    const struct history *history;
    const struct point *previous; /* the last one that has been read */
};

static int successor_cb(const struct kho_result *record, void *arg)
{
    const struct succession *succession = arg;
    const struct history *history = succession->history;
    struct changed_key *key = history_find(history, record->key, record->key_len);
    if (key != NULL && key->unchanged_ms == 0 &&
        history_compare(history, record->version, key->saved.version) > 0)
        key->unchanged_ms = covered_ms(succession->previous);
    return 0;
}

/* If a key still had its saved state at a point, no earlier gap can hide a later state (R17.3). */
static int gaps_end(const struct history *history, struct ops_error *error)
{
    const struct catalog *catalog = &history->inventory->catalog;
    struct succession succession = {history, &history->base.point};
    struct reading reading = {
        history->options, successor_cb, &succession, {.what = "check gaps"}, 0};
    struct point_selection wanted = selection_of(history);
    bool needed = false;
    int rc = 0;

    for (const struct changed_key *key = history->keys; key != NULL; key = key->next)
        needed |= key->in_gap;
    for (size_t i = 0; needed && rc == 0 && i < catalog->count; i++) {
        const struct point_chain one = {
            .first = &catalog->entries[i], .last = &catalog->entries[i], .wanted = &wanted};
        const struct point *point = later_point(history, i);

        /* After a break in the cursors, changes may be missing, so such a point proves nothing. */
        if (continues(point, &succession.previous->to)) {
            rc = catalog_read_chain(&one, block_cb, &reading, NULL, error);
            succession.previous = point;
        }
    }

    ops_progress(history->options->observer, NULL);
    point_selection_fini(&wanted);

    /* A key for which no point had a later state was unchanged up to the last point that was
     * read. */
    for (struct changed_key *key = history->keys; rc == 0 && key != NULL; key = key->next) {
        if (key->unchanged_ms == 0)
            key->unchanged_ms = covered_ms(succession.previous);
        key->in_gap = key->in_gap && !is_logged_since(history, key, key->unchanged_ms);
    }
    return rc;
}

/* --- The collection --------------------------------------------------------------------------- */

int history_next_part(struct history *history, struct ops_error *error)
{
    int rc;
    keys_clear(history);
    if (history->part_from == HASHES)
        return 0;

    /* If the keys do not fit into memory, the part is halved and read again. */
    while ((rc = changes_read(history, error)) == PART_FULL)
        history->part_width /= 2;
    if (rc == 0)
        writers_find(history);
    history->part_from += history->part_width;

    if (rc == 0 && history->keys != NULL) {
        rc = history_read_points(history, POINTS_BASE, "find states", base_cb, history, error);
        if (rc == 0)
            rc =
                history_read_points(history, POINTS_LATER, "find states", later_cb, history, error);
        if (rc == 0)
            rc = gaps_end(history, error);
    }
    return rc == 0 ? 1 : rc;
}

static bool is_named(const struct undo_options *options, const char *name)
{
    for (const char *const *one = options->names; *one != NULL; one++)
        if (strcmp(*one, name) == 0)
            return true;
    return false;
}

/* Fails if another collection may have had the name in the period, and the undo would leave that
 * out. The services have then written to it, and not to the one that has the name now. */
static int name_check(const struct history *history, struct ops_error *error)
{
    const struct undo_options *options = history->options;
    const struct inventory *inventory = history->inventory;
    const char *name = history->settings.name;
    struct sighting base = inventory_sighting(inventory, history->base.last);

    /* The question is whether the collection already had its present name at the start. */
    bool had_name = strcmp(base.name, name) == 0;
    snprintf(base.name, sizeof base.name, "%s", name);
    if (!had_name)
        base.from_ms = base.until_ms = 0;

    const struct sighting *alternative =
        timeline_alternative(&inventory->timeline, &base, TIMELINE_NAME, options->since_ms);
    const struct sighting *renamed =
        alternative != NULL ? timeline_displaced(&inventory->timeline, alternative->dataset, name)
                            : NULL;
    if (renamed == NULL || renamed->state != KHO_COLLECTION_LIVE ||
        is_named(options, renamed->name))
        return 0;

    ops_fail(error, OPS_EUSAGE,
             "nothing was undone, because in the period the name %s may have belonged to the "
             "collection that is now called %s",
             name, renamed->name);
    ops_detail(error, "to undo the writes to both collections, name both");
    ops_detail(error, "to undo only those to the present %s, give a --since after it got that name",
               name);
    return OPS_EUSAGE;
}

int history_init(struct history *history, const char *name, struct ops_error *error)
{
    const struct undo_options *options = history->options;
    struct kho_collection_info *settings = &history->settings;
    int rc = remote_find(history->remote, name, settings);
    if (rc != 0)
        return ops_fail(error, rc, "cannot look up %s: %s", name, ops_strerror(rc));
    if (settings->id == 0)
        return ops_no_collection(error, name);
    if (collection_is_reserved(name) || settings->state != KHO_COLLECTION_LIVE || settings->fenced)
        return ops_fail(error, OPS_EUSAGE,
                        "%s is reserved, fenced or a copy; name the collection that the services "
                        "write to, and its mirrors will follow",
                        name);

    settings->name = name;
    object_store_init(&history->store, history->remote->queue, settings);

    /* The actor lets a later undo recognise this one's writes in the archive; see
     * may_reinstate(). */
    if (options->writer != NULL) {
        snprintf(history->actor, sizeof history->actor, ACTOR_PREFIX "%.*s since %0*llu",
                 KHO_PRINCIPAL_NAME_MAX, options->writer, START_DIGITS,
                 (unsigned long long)options->since_ms);
        history->store.actor = history->actor;
    }

    history->part_width = HASHES;
    history->bucket_count = options->memory_max / BYTES_PER_BUCKET + 1;
    rc = base_find(history, error);
    if (rc == 0)
        rc = name_check(history, error);
    history->lead_ms = lead_find(history);

    /* The archive is read from the base's cursor, and not from the period's start, because a write
     * in between may be a key's earlier state. */
    history->writes =
        (struct writes){.dir = options->archive,
                        .client = history->remote->connection->client,
                        .collection = settings,
                        .period = {covered_ms(&history->base.point), options->until_ms}};
    return rc == 0 && options->archive != NULL
               ? writes_open(&history->writes, history->remote->cluster, error)
               : rc;
}

void history_fini(struct history *history)
{
    keys_clear(history);
    writes_fini(&history->writes);
}
