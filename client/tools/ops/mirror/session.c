/* session.c: see session.h.
 *
 * Requests name collections, and names can pass to other collections at any time. A stream
 * therefore checks both of its names before and after each write, so that a cursor never passes a
 * page that came from another collection, or went to one. */
#include "client/tools/ops/mirror/session.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/health/job_record.h"
#include "client/tools/ops/policy/entries.h"
#include "client/tools/ops/policy/policy.h"

enum {
    FETCH_S = 10,
    FETCH_TRIES = 3,
    REPORT_S = 5,
    SLICE_S = 1,
    POLL_MS = MIRROR_HEARTBEAT_MS / 4
};

void session_announce(const struct track *track, enum mirror_event_kind kind)
{
    const struct mirror_options *options = track->mirror->options;
    ops_progress(options->observer, NULL);
    options->event(options->arg, &(struct mirror_event){.kind = kind, .collection = track->name});
}

uint32_t session_lock_of(const struct mirror *mirror, const char *name)
{
    const struct kho_collection_info *found =
        connection_collection(mirror->source.remote.connection, name);
    return found != NULL ? found->locked_for_s : 0;
}

struct kho_result *session_filter(const struct page *page, const struct ledger *ledger,
                                  uint32_t locked_for_s, size_t *ret_count)
{
    /* In a page, a chunk has the version of its head, and so the same lock. */
    const struct kho_collection_info rules = {.locked_for_s = locked_for_s};
    const struct kho_completion *read = &page->completion;
    struct kho_result *records = ops_copy(read->records, read->count * sizeof *records);
    *ret_count = 0;
    for (const struct kho_result *one = read->records; one < read->records + read->count; one++)
        if (one->deleted || !ledger_suppresses_in(ledger, &rules, one))
            records[(*ret_count)++] = *one;
    return records;
}

void session_count(const struct page *page, struct ops_progress *progress)
{
    progress->records += page->completion.count;
    for (size_t i = 0; i < page->completion.count; i++)
        progress->bytes += page->completion.records[i].value_len;
}

static bool is_revoked_in_target(const struct mirror *mirror, const struct side *side, int status)
{
    return status == KHO_ECERTREVOKED && side == &mirror->target;
}

int session_fail(struct mirror *mirror, const struct side *side, int status)
{
    /* The usual advice to renew it would undo the revocation that protects a source. */
    if (is_revoked_in_target(mirror, side, status))
        return ops_fail(mirror->error, status,
                        "in the target cluster: the certificate is revoked, as it must be in a "
                        "mirror's source and in a promoted copy; before you issue a new one, check "
                        "that --cluster and --to are not swapped");
    return status >= 0 ? status
                       : ops_fail(mirror->error, status, "in the %s cluster: %s", side->role,
                                  remote_strerror(&side->remote, status));
}

/* --- The maps --------------------------------------------------------------------------------- */

/* Fences are no entries of a policy, but a promotion looks for them in the stored map. */
static bool fences_equal(const struct kho_policy *a, const struct kho_policy *b)
{
    bool same = a->collection_count == b->collection_count;
    for (size_t i = 0; same && i < a->collection_count; i++)
        same = a->collections[i].fenced == b->collections[i].fenced;
    return same;
}

static void side_install(struct mirror *mirror, struct side *side, const void *map, size_t len)
{
    if (len == side->map_len && memcmp(map, side->map, len) == 0)
        return;

    struct kho_policy policy = policy_of_cluster(side->remote.connection);
    side->policy_serial += side->map == NULL || !policy_equal(&policy, &side->policy) ||
                           !fences_equal(&policy, &side->policy);

    policy_fini(&side->policy);
    free(side->map);
    side->policy = policy;
    side->map = ops_copy(map, len);
    side->map_len = len;
    mirror->maps_serial++;
}

/* Fetches the newest map into both clients of the remote. Returns KHO_EUNAVAILABLE if it changes
 * too often for them to agree. */
static int side_fetch(struct mirror *mirror, struct side *side)
{
    for (unsigned i = 0; i < FETCH_TRIES; i++) {
        struct kho_completion listed;
        struct kho_map view;
        const void *map;
        size_t len;
        uint64_t epoch = 0;

        /* The list itself is not needed. The call makes one client fetch the map, and
         * remote_refresh() does so for the other. */
        int rc = remote_collections(&side->remote, &listed);
        kho_completions_release(&listed, 1);
        if (rc != 0 || (rc = kho_map_export(remote_refresh(&side->remote), &map, &len)) != 0 ||
            (rc = kho_map_decode(map, len, &view)) != 0 ||
            (rc = remote_epoch(&side->remote, &epoch)) != 0)
            return rc;

        /* The map has changed between the two fetches. */
        if (epoch != view.epoch)
            continue;
        side_install(mirror, side, map, len);
        side->epoch = epoch;
        side->fetched_s = copy_now_s();
        return 0;
    }
    return KHO_EUNAVAILABLE;
}

static int side_refresh(struct mirror *mirror, struct side *side)
{
    struct remote *remote = &side->remote;
    uint64_t epoch = 0;
    int rc = remote->connection == NULL ? remote_init(remote, side->target, mirror->error) : 0;
    if (rc != 0 && !is_revoked_in_target(mirror, side, rc))
        return ops_fail(mirror->error, rc, "in the %s cluster: %s", side->role,
                        mirror->error->message);

    if (rc == 0)
        rc = remote_epoch(remote, &epoch);
    if (rc == 0 && (epoch != side->epoch || copy_now_s() - side->fetched_s >= FETCH_S))
        rc = side_fetch(mirror, side);
    return session_fail(mirror, side, rc);
}

int session_refresh(struct mirror *mirror)
{
    int rc = side_refresh(mirror, &mirror->source);
    return rc == 0 ? side_refresh(mirror, &mirror->target) : rc;
}

static void side_close(struct side *side)
{
    remote_fini(&side->remote);
    policy_fini(&side->policy);
    free(side->map);
}

void session_close(struct mirror *mirror)
{
    side_close(&mirror->source);
    side_close(&mirror->target);
}

struct connection *session_target(struct mirror *mirror)
{
    remote_refresh(&mirror->target.remote);
    return mirror->target.remote.connection;
}

int session_changed(struct mirror *mirror, int status)
{
    mirror->target.epoch = 0;
    return status == 0 ? SESSION_AGAIN : session_fail(mirror, &mirror->target, status);
}

int session_create_collection(struct mirror *mirror, const char *name,
                              struct kho_collection_info model)
{
    struct connection *connection = session_target(mirror);
    model.name = name;
    model.state = KHO_COLLECTION_FILLING;
    if (model.replicas > policy_map(connection).replicas)
        model.replicas = 0;
    return session_changed(mirror, collection_create(connection, &model, false, NULL));
}

int session_set_state(struct mirror *mirror, const char *name, enum kho_collection_state state)
{
    const struct kho_collection_info settings = {.name = name, .state = (uint8_t)state};
    return session_changed(mirror,
                           collection_set(session_target(mirror), &settings, KHO_SET_STATE, NULL));
}

int session_set_dataset(struct mirror *mirror, const char *name, uint64_t dataset)
{
    const struct kho_collection_info settings = {.name = name, .dataset = dataset};
    return session_changed(
        mirror, collection_set(session_target(mirror), &settings, KHO_SET_DATASET, NULL));
}

int session_delete(struct mirror *mirror, const char *name)
{
    return session_changed(mirror, remote_drop(&mirror->target.remote, name));
}

/* --- The heartbeat ---------------------------------------------------------------------------- */

int session_save(struct track *track)
{
    int rc = mirror_claim_save(&track->claim);
    track->holding = rc == 0 || (track->holding && rc != -EBUSY);
    if (rc == -EBUSY)
        track->mirror->stopped = rc;
    return rc == 0 ? 0 : mirror_claim_fail(&track->claim, rc, track->mirror->error);
}

/* `incomplete` is not set while the maps are compared again, but the failure lasts. */
static bool is_refused(const struct track *track)
{
    return track->incomplete || track->failure.status == KHO_ENOTDELETED;
}

static bool is_denied(const struct track *track)
{
    return track->failure.status == KHO_EDENIED;
}

static const char *flaw_of(const struct track *track)
{
    if (is_refused(track))
        return "the copy is refused, because only the target has erased some records";
    if (is_denied(track))
        return "the mirror lacks a grant, which its log names";
    if (track->omitted > 0)
        return "the ledger keeps live records out of the copy";
    if (track->omits_hold)
        return "a hold is not copied, because the target has released it";
    if (track->omits_names)
        return "the target has no room for the former names; see 'kho trash forget'";
    if (track->mirror->revocations_due_s != 0)
        return "the target lacks revocations";
    return track->layout_flaw != NULL ? track->layout_flaw : "";
}

void session_report(const struct track *track, bool wait)
{
    const struct mirror_state *state = &track->claim.state;

    /* Until a first copy is complete, the lag counts from when its filling began. */
    struct mirror_record record = {
        .filling = state->staging_id != 0 || track->hold_since_ms != 0,
        .promoted = track->promoted,
        .dataset = track->claim.dataset,
        .updated_at_ms = wall_clock_ms(),
        .copied_until_ms = state->copy_id != 0 ? state->copied_until_ms : track->filling_since_ms};
    if (track->records.to_id == 0 && track->hold_since_ms == 0 && !track->promoted &&
        !track->incomplete)
        return; /* no copy has begun, or the collection was dropped and its name may be reused */

    /* A refused copy makes no progress, so nothing excuses its lag. */
    if (is_refused(track) || is_denied(track)) {
        record.filling = false;
        record.copied_until_ms = state->copied_until_ms;
    }

    snprintf(record.flaw, sizeof record.flaw, "%s", track->promoted ? "" : flaw_of(track));

    /* A failover would also lose a hold that is incomplete. */
    if (track->hold_since_ms != 0)
        record.copied_until_ms = kho_min(record.copied_until_ms, track->hold_since_ms);

    (void)remote_report(&track->mirror->source.remote, HEALTH_PREFIX_MIRROR, track->name,
                        mirror_record_encode(&record), wait);
    if (track->promoted)
        return;
    record.is_target = true;
    (void)remote_report(&track->mirror->target.remote, HEALTH_PREFIX_MIRROR, track->name,
                        mirror_record_encode(&record), wait);
}

int session_heartbeat(struct mirror *mirror)
{
    if (mirror->stopped == 0 && !mirror->options->proceed(mirror->options->arg))
        mirror->stopped = KHO_ECANCELED;
    int rc = mirror->stopped;
    if (rc != 0 || copy_now_s() - mirror->saved_s < MIRROR_HEARTBEAT_MS / 1000.0)
        return rc;

    bool reports = copy_now_s() - mirror->reported_s >= REPORT_S;
    for (size_t i = 0; i < mirror->track_count && mirror->stopped == 0; i++) {
        struct track *track = mirror->tracks[i];

        /* After a failed save, the reports still go out. `saved_s` stays, so the next call saves
         * again. */
        if (track->holding && rc == 0)
            rc = session_save(track);
        if (track->holding && reports)
            session_report(track, false);
    }

    if (reports)
        mirror->reported_s = copy_now_s();
    if (rc == 0)
        mirror->saved_s = copy_now_s();
    return rc;
}

bool session_proceeds(void *arg)
{
    struct mirror *mirror = arg;
    (void)session_heartbeat(mirror); /* the next step notices a failure too */
    return mirror->stopped == 0;
}

/* --- Streams ---------------------------------------------------------------------------------- */

void stream_close(struct stream *stream)
{
    if (stream->from_id != 0)
        pages_fini(&stream->pages);
    kho_completions_release(&stream->unwritten.completion, 1);
    stream->from_id = 0;
}

/* A mirror with a complete copy falls behind its source while it waits for the audit collector, so
 * it waits as late as it can. That includes its holds, although their copies are still filling. */
static enum audit_pace stream_pace(const struct track *track, const struct stream *stream,
                                   const struct kho_collection_info *to)
{
    bool complete = stream == &track->hold ? track->claim.state.copy_id != 0
                                           : to != NULL && to->state != KHO_COLLECTION_FILLING;
    enum audit_pace pace = audit_pace_of(to);
    return pace == AUDIT_PACE_BULK && complete ? AUDIT_PACE_URGENT : pace;
}

void stream_open(struct track *track, struct stream *stream, const struct kho_collection_info *from,
                 const struct kho_collection_info *to, const struct kho_feed_cursor *cursor)
{
    struct mirror *mirror = track->mirror;
    uint32_t to_id = to != NULL ? to->id : 0;
    enum audit_pace pace = stream_pace(track, stream, to);

    /* The copy's name and the pace are updated even in an open stream, because neither a rename in
     * the target nor the completion of the copy affects the feed. */
    audit_pacer_set_pace(&stream->pacer, pace);
    snprintf(stream->to, sizeof stream->to, "%s", to != NULL ? to->name : "");
    stream->filling = to != NULL && to->state == KHO_COLLECTION_FILLING;
    if (stream->from_id == from->id && stream->to_id == to_id &&
        strcmp(stream->from, from->name) == 0)
        return;

    stream_close(stream);
    snprintf(stream->from, sizeof stream->from, "%s", from->name);
    stream->track = track;
    stream->from_id = from->id;
    stream->to_id = to_id;
    stream->pages_read = 0;
    audit_pacer_init(&stream->pacer, pace);
    if (stream->filling)
        allowance_reset(&mirror->allowance);

    /* `from->name` points into a policy that the next refresh frees. */
    struct kho_collection_info source = *from;
    source.name = stream->from;
    pages_init(&stream->pages, &mirror->source.remote, &source, cursor);
    stream->pages.joined_max = topology_bulk_records(mirror->target.remote.connection->client);
    stream->pages.follower.observer = mirror->options->observer;
    stream->pages.follower.copy_remote = &mirror->target.remote;
    stream->pages.follower.copy = stream->to;
}

static int stream_check(struct mirror *mirror, const struct stream *stream)
{
    int rc = session_refresh(mirror);
    if (rc != 0)
        return rc;

    const struct kho_collection_info *from =
        policy_collection(&mirror->source.policy, stream->from);
    const struct kho_collection_info *to = policy_collection(&mirror->target.policy, stream->to);
    bool writable = to != NULL && to->id == stream->to_id && to->state != KHO_COLLECTION_LIVE;
    if (from != NULL && from->id == stream->from_id && (writable || stream->to_id == 0))
        return 0;
    return ops_fail(mirror->error, KHO_ECOLLECTIONGONE, "%s was renamed or replaced", stream->from);
}

static struct collection_size measure(const struct side *side, const char *name)
{
    /* libuv caches the time while its loop is idle, and new timers would count from that. */
    uv_update_time(&side->remote.connection->loop);
    return collection_measure(side->remote.connection, name);
}

int stream_renew_allowance(struct mirror *mirror, const struct stream *stream)
{
    if (!allowance_is_used_up(&mirror->allowance))
        return 0;

    const struct collection_size size = measure(&mirror->source, stream->from);
    const struct collection_size copied = measure(&mirror->target, stream->to);
    const struct growing_copy copy = {
        .name = stream->to,
        .whole = size,
        .rest = {.records = size.records - kho_min(copied.records, size.records),
                 .bytes = size.bytes - kho_min(copied.bytes, size.bytes)}};

    char shortage[ROOM_TEXT_SIZE];
    int rc = allowance_renew(&mirror->allowance, mirror->target.remote.connection, &copy, shortage);
    if (rc != 0)
        ops_fail(mirror->error, rc,
                 "the copy has stopped before it fills the target, where %s; or omit this "
                 "collection from the mirror, and drop %s in the target",
                 shortage, stream->to);
    return rc;
}

int stream_read(struct track *track, struct stream *stream,
                int (*handle)(struct track *track, const struct page *page))
{
    struct mirror *mirror = track->mirror;
    int rc = 0;
    for (double until_s = copy_now_s() + SLICE_S; rc == 0 && copy_now_s() < until_s;) {
        struct page *page = &stream->unwritten;
        rc = session_heartbeat(mirror);
        if (rc == 0 && stream->filling)
            rc = stream_renew_allowance(mirror, stream);
        if (rc != 0)
            return rc;

        /* A page is still here if it had to wait, or if its write has failed temporarily. */
        rc = page->completion.feed_cursor != NULL ? 1 : pages_next(&stream->pages, POLL_MS, page);

        /* The follower can also read from the copy, so its error may come from the target. */
        bool in_source = follower_remote(&stream->pages.follower) == &mirror->source.remote;
        rc = session_fail(mirror, in_source ? &mirror->source : &mirror->target, rc);
        if (copy_is_transient(rc))
            return rc;

        if (rc < 0) {
            /* A rename can be the cause, and then the cursor is still valid. */
            int changed = stream_check(mirror, stream);
            rc = changed != 0 ? changed : rc;
        } else if (rc > 0 && page->completion.count > 0 &&
                   !audit_pacer_poll(&stream->pacer, mirror->target.remote.connection,
                                     mirror->options->observer)) {
            uv_sleep(AUDIT_PACER_POLL_MS);
            return 0;
        } else if (rc > 0) {
            rc = handle(track, page);
            if (copy_is_transient(rc))
                return rc;
            rc = rc == 0 ? page->completion.done != 0 : rc;
            audit_pacer_count(&stream->pacer, page->completion.count);
            pages_release(&stream->pages, page);

            /* Return early once, so that the caller can hand a large first copy to lanes. */
            if (++stream->pages_read == STREAM_FEW_PAGES)
                break;
        }
    }

    if (rc < 0)
        stream_close(stream);
    return rc;
}

int stream_write(struct mirror *mirror, const struct stream *stream, const struct page *page,
                 const struct ledger *ledger)
{
    const struct kho_completion *read = &page->completion;

    /* Requests name their collections, and a name can pass to another one at any time. The stream
     * is therefore checked both before and after the write. */
    int rc = stream_check(mirror, stream);
    if (rc != 0 || (rc = session_heartbeat(mirror)) != 0 || read->count == 0)
        return rc;

    struct copy copy = {
        .remote = &mirror->target.remote, .collection = stream->to, .read_s = page->requested_s};
    struct kho_result *records =
        session_filter(page, ledger, session_lock_of(mirror, stream->from), &copy.count);
    if (copy.count < read->count)
        stream->track->claim.state.omitting_id = stream->to_id;
    copy.records = records;
    if (stream->filling)
        allowance_spend(&mirror->allowance, page->completion.records, page->completion.count);

    /* The heartbeat continues during a long write. Its failure cancels the write only if the mirror
     * must end. */
    copy_start(&copy);
    while (!copy_poll(&copy, POLL_MS))
        if (session_heartbeat(mirror) != 0 && mirror->stopped != 0)
            copy_cancel(&copy);
    free(records);
    if (mirror->stopped != 0)
        return mirror->stopped;
    if (copy.status != 0)
        return session_fail(mirror, &mirror->target, copy.status);

    session_count(page, &mirror->progress);
    ops_progress(mirror->options->observer, &mirror->progress);
    return stream_check(mirror, stream);
}

struct track *session_find_track(const struct mirror *mirror, uint64_t dataset)
{
    for (size_t i = 0; i < mirror->track_count; i++)
        if (family_same_line(mirror->tracks[i]->claim.dataset, dataset))
            return mirror->tracks[i];
    return NULL;
}
