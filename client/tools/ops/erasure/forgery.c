/* forgery.c: see forgery.h.
 *
 * A mark is stored as a run_record. Its `started_at_ms` is the mark's time, and its `point` is a
 * hash of the identities of the collection and its ledgers. The rotation stores the time of its
 * latest step in a collection as a run_record too.
 *
 * Failure: a mark that is missing, malformed, foreign or dated in the future counts as the start.
 * Every job's key can forge a mark in kho.health, so a machine also remembers its own last one.
 * A forged report of the rotation expires, and the next check then repeats what the marks have
 * skipped.
 */
#include "client/tools/ops/erasure/forgery.h"

#include <internal/api/feed_cursor.h>
#include <internal/base/clock.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/state_file.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/erasure/ledger_view.h"
#include "client/tools/ops/health/job_record.h"
#include "client/tools/ops/policy/document.h"

enum { LISTED_AT_ONCE_MAX = 4000000 };      /* so many keys take about ten seconds */
enum { OWN_MARK_MS = 24 * 3600 * 1000 };    /* older deletions may have been purged */
enum { ROTATION_VALID_S = 15 * 24 * 3600 }; /* a national rotation can take two weekly checks */

/* --- The records in kho.health ---------------------------------------------------------------- */

static struct run_record record_load(struct connection *connection, const char *key)
{
    char *text;
    struct run_record record;
    const bool is_valid = reserved_load(connection, key, &text) == 0 &&
                          run_record_decode(text, strlen(text), &record);
    free(text);
    return is_valid ? record : (struct run_record){.point = 0};
}

static bool record_store(struct connection *connection, const char *key, struct run_record record)
{
    char *text = run_record_encode(&record);
    bool stored = connection_has_collection(connection, HEALTH_COLLECTION) &&
                  reserved_store(connection, key, text) == 0;
    free(text);
    return stored;
}

static const char *rotation_key(const struct kho_collection_info *collection,
                                char ret_key[HEALTH_KEY_SIZE])
{
    snprintf(ret_key, HEALTH_KEY_SIZE, HEALTH_KEY_ROTATION "/%u", collection->id);
    return ret_key;
}

/* Returns true if a job's rotation has recently worked on the collection. */
static bool is_rotated(struct connection *connection, const struct kho_collection_info *collection)
{
    char key[HEALTH_KEY_SIZE];
    uint64_t step_ms = record_load(connection, rotation_key(collection, key)).started_at_ms;
    uint64_t now_ms = wall_clock_ms();
    return step_ms <= now_ms + LEDGER_AHEAD_MS && now_ms < step_ms + ROTATION_VALID_S * 1000ull;
}

/* Returns true if one service's key could forge both an entry and the mark that hides it. */
static bool eraser_can_mark(const struct connection *connection)
{
    struct kho_policy policy = policy_of_cluster(connection);
    bool can = false;
    for (size_t i = 0; i < policy.grant_count; i++) {
        const struct kho_policy_grant *one = &policy.grants[i];
        if (strcmp(one->collection, HEALTH_COLLECTION) != 0 ||
            (one->grant.rights & KHO_RIGHT_WRITE) == 0)
            continue;
        for (size_t k = 0; k < policy.grant_count; k++)
            can |= (policy.grants[k].grant.rights & KHO_RIGHT_ERASE) != 0 &&
                   strcmp(policy.grants[k].grant.service, one->grant.service) == 0;
    }
    policy_fini(&policy);
    return can;
}

/* --- This machine's own marks ----------------------------------------------------------------- */

/* Its state file has these two numbers. */
struct own_mark {
    uint64_t checked_ms; /* where the last check has ended */
    uint64_t proven_ms;  /* up to here, the checks have left no entry to anybody else */
};

/* An own mark only makes a check begin earlier, so neither its loss nor damage is an error. */
static char *own_mark_path(uint64_t hash)
{
    char *dir = ledger_cache_directory();
    if (dir == NULL)
        return NULL;
    char *path = ops_format("%s/checked-%016llx", dir, (unsigned long long)hash);
    free(dir);
    return path;
}

/* A command ignores an old `checked_ms`, which would cause a listing. */
static struct own_mark own_mark_load(const struct forgery_search *search, uint64_t hash)
{
    const struct own_mark none = {.checked_ms = UINT64_MAX};
    struct own_mark own = none;
    char *path = own_mark_path(hash);
    uint64_t *numbers = NULL;
    if (path != NULL && state_file_read(path, 2, &numbers) > 0)
        own = (struct own_mark){.checked_ms = numbers[0], .proven_ms = numbers[1]};
    free(numbers);
    free(path);

    if (!search->rotates && own.checked_ms != 0 && own.checked_ms < wall_clock_ms() - OWN_MARK_MS)
        own.checked_ms = none.checked_ms;
    return own;
}

static void own_mark_store(uint64_t hash, struct own_mark own)
{
    char *path = own_mark_path(hash);
    if (path != NULL)
        state_file_write(path, (const uint64_t[]){own.checked_ms, own.proven_ms}, 2);
    free(path);
}

/* --- The check -------------------------------------------------------------------------------- */

/* Spares the count a listing if it can. Returns false if the mark must not pass these entries. */
static bool narrow(const struct forgery_search *search, bool rotated, struct ledger *ledger,
                   const char *name)
{
    const struct ledger_unlocated unlocated = ledger_locate(ledger, search->connection, name);
    ledger->located_only =
        unlocated.keys == 0 &&
        (unlocated.groups == 0 ||
         (rotated && collection_measure(search->connection, name).records > LISTED_AT_ONCE_MAX));
    if (!ledger->located_only || unlocated.groups == 0 || search->rotates)
        return true;
    ops_warn(search->observer,
             "warning: the erasures of %zu group%s of %s have deleted nothing; the backup job's "
             "rotation or 'kho verify --deep' finds out if any is forged",
             unlocated.groups, plural(unlocated.groups), name);
    return false;
}

int forgery_check(struct forgery_search *search, const struct kho_collection_info *collection,
                  struct ops_error *error)
{
    struct connection *connection = search->connection;
    struct ledger ledger = {.proceed = search->proceed, .arg = search->arg};
    struct ledger_mark mark = {.identity = ledger_identity(connection, collection->dataset)};

    /* If the data set has no ledger, nothing can be suppressed. */
    if (mark.identity == 0)
        return 0;

    /* A mark is valid only for this collection with these ledgers. Their hash must fit a signed
     * JSON integer. */
    char key[HEALTH_KEY_SIZE];
    snprintf(key, sizeof key, HEALTH_PREFIX_CHECKED "%u", collection->id);
    const uint64_t hash =
        (mark.identity ^ kho_feed_identity(connection->client, collection->name)) >> 1;
    const struct run_record last = record_load(connection, key);

    const bool trusted = !eraser_can_mark(connection);
    const bool rotated = search->rotates || is_rotated(connection, collection);
    struct own_mark own = own_mark_load(search, hash);

    /* Every job's key can forge the shared mark, so this machine's own mark limits it. Without a
     * rotation, nobody examines what earlier checks have left out, so the check begins at
     * `proven_ms` at the latest. */
    if (trusted && !search->whole && last.point == hash &&
        last.started_at_ms <= wall_clock_ms() + LEDGER_AHEAD_MS)
        mark.until_ms = kho_min(last.started_at_ms, rotated ? own.checked_ms : own.proven_ms);

    uint64_t count = 0;
    const uint64_t from_ms = mark.until_ms;
    int rc = ledger_load_since(&ledger, connection, collection->dataset, &mark, error);

    /* An entry that is ahead also covers writes that are yet to come. The mark is therefore set
     * back, so that the next check reads that entry again. */
    if (rc == 0 && ledger.newest > version_counter_at(connection_date_ms(connection)))
        mark.until_ms = kho_max(from_ms, mark.until_ms - 2ull * LEDGER_AHEAD_MS);

    /* Unless the check begins at the start, it first looks for the entries' keys among recent
     * changes, which may spare it a listing. */
    bool examined = rc == 0 && (from_ms == 0 || narrow(search, rotated, &ledger, collection->name));
    if (rc == 0)
        rc = ledger_count_suppressed(&ledger, connection, collection->name, &count, error);

    /* After a finding, both marks return to where this check began, so later ones find it too. */
    const struct run_record next = {.point = hash,
                                    .started_at_ms = count > 0 ? from_ms : mark.until_ms};
    if (count > 0 || (rc == 0 && examined)) {
        own.checked_ms = next.started_at_ms;

        /* `proven_ms` must not skip a gap before this check. Nor does it advance for a caller that
         * rotates, because narrow() may have left groups to the rotation. */
        if (from_ms <= own.proven_ms && (count > 0 || !search->rotates))
            own.proven_ms = next.started_at_ms;
        own_mark_store(hash, own);

        /* Without new entries, the stored mark is as good as the new one. A mark that an eraser
         * could forge is ignored, and so counts as not stored. */
        if (from_ms == 0 || ledger.count > 0)
            search->unmarked |= !record_store(connection, key, next) || !trusted;
    }

    search->partial |= from_ms != 0;
    search->suppressed += count;
    ledger_fini(&ledger);
    return rc;
}

/* --- The rotation ----------------------------------------------------------------------------- */

struct rotating {
    struct ledger_view view;
    uint64_t suppressed;
};

static void rotating_visit(void *arg, const struct kho_result *record)
{
    struct rotating *rotating = arg;
    rotating->suppressed +=
        ledger_view_suppresses(&rotating->view, record->key, record->key_len, record->version);
}

int forgery_rotate(struct forgery_search *search, const struct kho_collection_info *collection,
                   struct forgery_position *position, uint64_t listed_max, struct ops_error *error)
{
    KHO_ASSERT(position->id <= collection->id && search->listed < listed_max);
    struct rotating rotating = {.view.observer = search->observer,
                                .view.found = {.proceed = search->proceed, .arg = search->arg}};
    struct walk walk = {.visit = rotating_visit,
                        .arg = &rotating,
                        .proceed = search->proceed,
                        .proceed_arg = search->arg,
                        .records_max = listed_max - search->listed};
    if (position->id == collection->id)
        walk.cursor = position->cursor;

    int rc = ledger_view_update(&rotating.view, search->connection, collection->dataset, error);

    /* Without entries, nothing can be suppressed, so the listing is skipped. */
    walk.complete = rc == 0 && ledger_view_is_empty(&rotating.view);
    if (rc == 0 && (rc = walk_list(&walk, search->connection, collection->name)) != 0)
        ops_fail(error, rc, "cannot list '%s': %s", collection->name, ops_strerror(rc));

    /* If a look-up in the ledger has failed, the position stays, so that the next step repeats this
     * one. */
    if (!ledger_view_has_failed(&rotating.view)) {
        /* After the collection's end, the id is one higher, which selects the next collection. */
        position->id = collection->id + walk.complete;
        position->cursor = walk.complete ? (struct kho_cursor){{0}} : walk.cursor;
    }

    /* This report tells later checks that they may leave entries to the rotation. */
    char key[HEALTH_KEY_SIZE];
    if (rc == 0)
        (void)record_store(search->connection, rotation_key(collection, key),
                           (struct run_record){.started_at_ms = wall_clock_ms()});

    search->listed += walk.records;
    search->suppressed += rotating.suppressed;
    ledger_view_fini(&rotating.view);
    return rc;
}
