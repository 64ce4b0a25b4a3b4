/* unshared.c: see unshared.h.
 *
 * The check first finds the target's entries that the source lacks. Normally there are none.
 * Otherwise it lists the source's keys, because an entry has only the hash of its key. */
#include "client/tools/ops/mirror/unshared.h"

#include <inttypes.h>

#include <internal/base/family.h>

#include "client/lib/object/key.h"
#include "client/tools/ops/base/consent.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/copy/copy.h"

/* A result lasts this many seconds, plus this multiple of the time that the check has taken. A
 * waiting mirror thus adds little load to the source, however large the collection is. */
enum { RESULT_S = 10, RESULT_FACTOR = 20 };

struct search {
    struct ledger known;               /* the source's entries */
    struct ledger entries;             /* those that only the target has */
    struct ledger shared;              /* those of them that concern the whole family */
    bool objects;                      /* the collection holds objects */
    uint64_t count;                    /* of the records or objects under `entries` */
    bool has_older;                    /* one of those is older than its entry */
    struct ops_observer lister;        /* gets their keys */
    char listed[COLLECTION_NAME_SIZE]; /* the source's collection that has them */
};

static void entry_visit(void *arg, const struct kho_result *record)
{
    struct search *search = arg;
    struct ledger_entry entry;
    if (ledger_entry_decode(record->key, record->key_len, &entry) &&
        !ledger_implies(&search->known, &entry))
        (void)ledger_add_entry(&search->entries, entry);
}

/* Fills search->entries. */
static int find_entries(const struct track *track, struct search *search)
{
    struct mirror *mirror = track->mirror;
    struct connection *target = session_target(mirror);
    const struct walk walk = {
        .visit = entry_visit, .arg = search, .proceed = session_proceeds, .proceed_arg = mirror};

    /* The new copy also gets the erasures of a namesake that it succeeds. */
    const uint64_t own = track->claim.dataset, named = ledger_dataset_for(target, track->name, own);
    if (ledger_find(target, own, 0) == NULL && ledger_find(target, named, 0) == NULL)
        return 0;

    search->known = (struct ledger){.proceed = session_proceeds, .arg = mirror};
    int rc = session_fail(mirror, &mirror->source,
                          ledger_load(&search->known, mirror->source.remote.connection, own, NULL));

    /* The entries of a copy alone stay where they are, so the roots' are read first. */
    const uint64_t datasets[] = {ledger_root_of(&mirror->target.policy, own),
                                 family_is_root(named) ? named : 0, own, named};
    for (size_t i = 0; rc == 0 && i < KHO_COUNT_OF(datasets); i++) {
        if (i == 2)
            ledger_add_all(&search->shared, &search->entries);
        if (datasets[i] != 0 && (i == 0 || datasets[i] != datasets[0]))
            rc = ledger_walk_since(walk, target, datasets[i], &(struct ledger_mark){0},
                                   mirror->error);
    }
    return rc;
}

static bool is_suppressed(const void *arg, const struct kho_result *record)
{
    const struct search *search = arg;

    /* Only an object's head counts, because its old chunks remain after it was written again. */
    if (search->objects && !object_key_is_head(record->key, record->key_len))
        return false;
    return ledger_suppresses(&search->entries, record->key, record->key_len, record->version) ||
           ledger_is_unknown_to(&search->entries, &search->known, record->key, record->key_len);
}

static void record_visit(void *arg, const struct kho_result *record)
{
    struct search *search = arg;
    struct key_text text;
    ops_list(&search->lister, "only the target has erased this key of %s: %s", search->listed,
             key_escape(record->key, record->key_len, &text));
    search->count++;
    search->has_older |=
        ledger_suppresses(&search->entries, record->key, record->key_len, record->version);
}

/* Counts the records of a source's collection that search->entries suppresses. */
static int find_records(const struct track *track, const struct kho_collection_info *collection,
                        struct search *search)
{
    struct mirror *mirror = track->mirror;
    struct connection *connection = mirror->source.remote.connection;
    const struct walk walk = {.visit = record_visit,
                              .arg = search,
                              .selects = is_suppressed,
                              .selects_arg = search,
                              .proceed = session_proceeds,
                              .proceed_arg = mirror};

    search->objects = collection->objects;
    snprintf(search->listed, sizeof search->listed, "%s", collection->name);

    /* libuv caches the time while its loop is idle, and new timers would count from that. */
    uv_update_time(&connection->loop);
    return session_fail(mirror, &mirror->source,
                        walk_list_in_lanes(walk, connection, search->listed));
}

/* Counts the records in the source's relatives too, because search->shared will reach them. */
static int find_in_relatives(const struct track *track, uint32_t source_id, struct search *search)
{
    const struct kho_policy *policy = &track->mirror->source.policy;
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (one->kind == KHO_COLLECTION_ORDINARY &&
            family_same(one->dataset, track->claim.dataset) &&
            one->state != KHO_COLLECTION_FILLING && one->id != source_id)
            rc = find_records(track, one, search);
    }
    return rc;
}

/* Stores search->shared in the source, where an import could otherwise bring those people back
 * (R14.20). They go to the ledger of the family's root. */
static int share_entries(const struct track *track, struct search *search)
{
    const struct side *source = &track->mirror->source;
    return ledger_store(&search->shared, source->remote.connection,
                        ledger_root_of(&source->policy, track->claim.dataset),
                        track->mirror->error);
}

int unshared_check(struct track *track, const struct kho_collection_info *source)
{
    struct mirror *mirror = track->mirror;
    struct unshared *result = &track->unshared;
    const double began_s = copy_now_s();
    if (result->source_id == source->id && result->dataset == source->dataset &&
        began_s < result->until_s)
        return 0;

    /* Keys are personal data, so they stay out of a daemon's log. */
    const struct mirror_options *options = mirror->options;
    struct search search = {};
    uint64_t digest = 0;
    if (options->once) {
        search.lister = *options->observer;
        search.lister.listed = &digest;
    }

    int rc = find_entries(track, &search);
    if (rc == 0 && search.entries.count > 0)
        rc = find_records(track, source, &search);
    const bool shares = rc == 0 && search.shared.count > 0;
    if (shares)
        rc = find_in_relatives(track, source->id, &search);

    if (options->reinstate && !search.has_older &&
        consent_check(&search.lister, options->listed, NULL) == 0)
        search.count = 0;
    if (shares && rc == 0 && search.count == 0)
        rc = share_entries(track, &search);
    ledger_fini(&search.known);
    ledger_fini(&search.entries);
    ledger_fini(&search.shared);

    /* A service may neither store the entries nor list the trash, so both lead to an admin. */
    const bool is_denied = shares && rc == KHO_EDENIED;
    if (rc != 0 && !is_denied)
        return rc;

    const double ended_s = copy_now_s();
    *result =
        (struct unshared){.source_id = source->id,
                          .dataset = source->dataset,
                          .objects = search.objects,
                          .count = search.count,
                          .is_denied = is_denied && search.count == 0,
                          .digest = search.has_older ? 0 : digest,
                          .until_s = ended_s + RESULT_S + RESULT_FACTOR * (ended_s - began_s)};
    return 0;
}

bool unshared_forbids_copy(const struct track *track)
{
    return track->unshared.count > 0 || track->unshared.is_denied;
}

int unshared_refuse(const struct track *track)
{
    const struct unshared *result = &track->unshared;
    if (result->is_denied)
        return ops_fail(track->mirror->error, OPS_EFAILED,
                        "the source lacks erasures that the target has, and only an admin can "
                        "store them there; %srun 'kho mirror sync' once with an admin's --certs",
                        track->mirror->options->once ? "" : "stop this job, and ");

    const struct ops_observer *observer = track->mirror->options->observer;
    consent_set_digest(observer, result->digest);
    return ops_fail(
        track->mirror->error, KHO_ENOTDELETED,
        "a new copy would lack or revive %" PRIu64 " %s%s that only the target has erased; "
        "repeat those erasures in the source, or write each record that must stay there again, "
        "and repeat 'kho mirror sync' with --reinstate%s ('If a new copy is refused' in the "
        "mirror's guide)",
        result->count, result->objects ? "object" : "record", plural(result->count),
        consent_option(observer).text);
}
