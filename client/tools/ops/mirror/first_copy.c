/* first_copy.c: see first_copy.h. Each lane copies the pages of its own feed through its own
 * clients, and publishes its cursor. Only the mirror's thread stores the state.
 *
 * Failure: a lane repeats a step that has failed temporarily, because a new feed would repeat a
 * whole pass of its scan. Any other error ends all lanes. A copy keeps its division into lanes,
 * and a mirror with fewer threads runs them one after another. */
#include "client/tools/ops/mirror/first_copy.h"

#include <internal/base/base.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/copy/copy.h"

enum { POLL_MS = 250, WAIT_MS = 10 };

struct first_copy {
    struct track *track;
    struct lanes lanes;
    struct ops_error error;
    char from[COLLECTION_NAME_SIZE], to[COLLECTION_NAME_SIZE];
    struct kho_collection_info source;
    uint32_t to_id, locked_for_s;
    size_t joined_max;
    struct audit_pacer pacer; /* the mirror's thread polls it */
    atomic_uint saves_done;   /* the value of `saves_wanted` that the stored state includes */
    atomic_bool omits;        /* the ledger has kept a record out of the copy */

    /* The lanes' lock guards these members. */
    unsigned saves_wanted;
    struct kho_feed_cursor cursors[LANES_MAX];
    struct ops_progress progress; /* since the last step */
    struct lane_failure {
        int status; /* of the lane's latest attempt */
        const struct side *side;
    } failures[LANES_MAX];
};

/* A lane's client of one cluster. */
struct lane_side {
    const struct side *side;
    struct remote remote;
    const char *name;
    uint32_t id;
    uint64_t epoch; /* in which the name was last found to have the id */
};

struct copy_lane {
    struct first_copy *job;
    struct lane *lane;
    struct lane_side source, target;
    struct lane_side *used; /* where the latest request has gone */
    struct pages pages;
    struct page page; /* read but not yet written, or zero */
};

static bool is_past_first_round(const struct kho_feed_cursor *cursor)
{
    return kho_feed_cursor_time_ms(cursor) != 0;
}

/* --- A lane ----------------------------------------------------------------------------------- */

/* Returns KHO_ECOLLECTIONGONE if the name has passed to another collection (see session.c). */
static int check_name(struct copy_lane *own, struct lane_side *side)
{
    struct kho_collection_info found = {.id = side->id};
    uint64_t epoch = 0;
    int rc = remote_epoch(&side->remote, &epoch);
    if (rc == 0 && epoch != side->epoch)
        rc = remote_find(&side->remote, side->name, &found);
    if (rc == 0 && found.id != side->id)
        rc = KHO_ECOLLECTIONGONE;

    if (rc == 0)
        side->epoch = epoch;
    else
        own->used = side;
    return rc;
}

/* Returns `status`, unless the check of a name fails, which is then the likelier cause. */
static int check_names(struct copy_lane *own, int status)
{
    int rc = check_name(own, &own->source);
    if (rc == 0)
        rc = check_name(own, &own->target);
    return rc != 0 ? rc : status;
}

static int write_page(struct copy_lane *own)
{
    struct first_copy *job = own->job;
    struct copy copy = {
        .remote = &own->target.remote, .collection = job->to, .read_s = own->page.requested_s};
    struct kho_result *records =
        session_filter(&own->page, &job->track->ledger, job->locked_for_s, &copy.count);
    copy.records = records;
    if (copy.count < own->page.completion.count)
        job->omits = true;

    own->used = &own->target;
    audit_pacer_count(&own->job->pacer, copy.count);
    allowance_spend(&job->track->mirror->allowance, records, copy.count);
    copy_start(&copy);
    while (!copy_poll(&copy, POLL_MS))
        if (!lane_proceeds(own->lane))
            copy_cancel(&copy);
    free(records);

    return check_names(own, copy.status);
}

/* Publishes the cursor of a written page. If it must be stored first (R9.6), waits for that. */
static void publish_page(struct copy_lane *own)
{
    struct first_copy *job = own->job;
    const struct kho_completion *read = &own->page.completion;
    struct kho_feed_cursor *cursor = &job->cursors[own->lane->index];

    lanes_lock(&job->lanes);
    bool due = read->count == 0 && pages_cursor_is_due(cursor, read->feed_cursor);
    unsigned awaited = due ? ++job->saves_wanted : 0;
    *cursor = *read->feed_cursor;
    session_count(&own->page, &job->progress);
    lanes_unlock(&job->lanes);

    while (job->saves_done < awaited && lane_proceeds(own->lane))
        uv_sleep(WAIT_MS);
}

/* Returns 1 if a page was copied, 0 if none has arrived or may be written yet, or an error. */
static int copy_page(struct copy_lane *own)
{
    /* A page is still here if it had to wait, or if its write has failed. */
    int rc =
        own->page.completion.feed_cursor != NULL ? 1 : pages_next(&own->pages, POLL_MS, &own->page);
    bool in_source = follower_remote(&own->pages.follower) == &own->source.remote;
    own->used = in_source ? &own->source : &own->target;
    rc = check_names(own, rc);

    if (rc > 0 && own->page.completion.count > 0 && !audit_pacer_allows(&own->job->pacer)) {
        uv_sleep(AUDIT_PACER_POLL_MS);
        return 0;
    }

    /* Only the mirror's thread can check the target's room. */
    if (rc > 0 && allowance_is_used_up(&own->job->track->mirror->allowance)) {
        uv_sleep(WAIT_MS);
        return 0;
    }

    if (rc <= 0 || (own->page.completion.count > 0 && (rc = write_page(own)) != 0))
        return rc;
    publish_page(own);
    pages_release(&own->pages, &own->page);
    return 1;
}

/* Copies the rest of the first round. Returns 0 at its end or after a stop, or else an error. */
static int copy_pages(struct copy_lane *own, const struct kho_feed_cursor *cursor)
{
    struct first_copy *job = own->job;
    int rc = check_names(own, 0);

    pages_init(&own->pages, &own->source.remote, &job->source, cursor);
    own->pages.joined_max = job->joined_max;
    own->pages.follower.observer = &own->lane->observer;
    own->pages.follower.copy_remote = &own->target.remote;
    own->pages.follower.copy = job->to;

    /* `cursor` points to the lane's entry in job->cursors, which publish_page() advances. */
    while (rc >= 0 && !is_past_first_round(cursor) && lane_proceeds(own->lane)) {
        rc = copy_page(own);
        bool retries = rc < 0 && copy_is_transient(rc);

        /* The lane retries a temporary failure itself, but publishes it, so that the mirror's
         * thread can report it. The next copied page clears it. */
        lanes_lock(&job->lanes);
        if (rc != 0)
            job->failures[own->lane->index] =
                (struct lane_failure){retries ? rc : 0, own->used->side};
        lanes_unlock(&job->lanes);

        if (retries) {
            uv_sleep(POLL_MS);
            rc = 0;
        }
    }

    kho_completions_release(&own->page.completion, 1);
    pages_fini(&own->pages);
    return rc < 0 ? rc : 0;
}

static int connect_side(struct copy_lane *own, struct lane_side *side)
{
    own->used = side;
    return remote_init_lane(&side->remote, &side->side->remote, own->lane, NULL);
}

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    struct first_copy *job = arg;
    const struct mirror *mirror = job->track->mirror;
    struct copy_lane own = {
        .job = job,
        .lane = lane,
        .source = {.side = &mirror->source, .name = job->from, .id = job->source.id},
        .target = {.side = &mirror->target, .name = job->to, .id = job->to_id}};

    int rc = connect_side(&own, &own.source);
    if (rc == 0)
        rc = connect_side(&own, &own.target);
    if (rc == 0)
        rc = copy_pages(&own, &job->cursors[lane->index]);
    if (rc != 0)
        ops_fail(error, rc, "in the %s cluster: %s", own.used->side->role,
                 remote_strerror(&own.used->remote, rc));

    remote_fini(&own.source.remote);
    remote_fini(&own.target.remote);
    return rc;
}

/* --- The mirror's thread ---------------------------------------------------------------------- */

static unsigned count_threads(const struct mirror *mirror)
{
    return lanes_choose(mirror->source.remote.connection, LANE_SCAN_BYTES);
}

bool first_copy_needs_lanes(const struct track *track)
{
    const struct mirror_state *state = &track->claim.state;
    if (state->staging_id == 0)
        return false;
    return state->lane_count > 0 ||
           (track->records.pages_read >= STREAM_FEW_PAGES && !is_past_first_round(&state->cursor) &&
            count_threads(track->mirror) > 1);
}

/* Closes the track's stream. The next step opens it again, at the cursor of the state. */
static void reopen_stream(struct track *track)
{
    stream_close(&track->records);
    track->maps_serial = 0;
}

static void divide(struct track *track)
{
    struct mirror_state *state = &track->claim.state;
    state->lane_count = count_threads(track->mirror);
    for (unsigned i = 0; i < state->lane_count; i++)
        state->lane_cursors[i] = state->cursor;

    /* The lanes will write to the copy, so a feed from the start no longer suits it. */
    track->staging_new = false;
    reopen_stream(track);
}

static int start(struct track *track)
{
    struct mirror *mirror = track->mirror;
    const struct mirror_state *state = &track->claim.state;
    const struct kho_collection_info *source =
        policy_collection(&mirror->source.policy, track->records.from);
    if (source == NULL || source->id != state->source_id)
        return KHO_ECOLLECTIONGONE;

    KHO_ASSERT(track->ledger_whole && track->records.to_id == state->staging_id);
    int rc = session_save(track); /* the lanes rely on the fences of their cursors (R9.6) */
    if (rc != 0)
        return rc;

    struct first_copy *job = mirror->first_copy = abort_if_null(malloc(sizeof *job));
    *job = (struct first_copy){.track = track,
                               .lanes = {.count = state->lane_count,
                                         .threads = count_threads(mirror),
                                         .work = lane_work,
                                         .arg = job,
                                         .observer = mirror->options->observer},
                               .source = *source,
                               .to_id = track->records.to_id,
                               .locked_for_s = session_lock_of(mirror, track->records.from),
                               .joined_max = track->records.pages.joined_max};
    job->source.name = memcpy(job->from, track->records.from, sizeof job->from);
    memcpy(job->to, track->records.to, sizeof job->to);
    memcpy(job->cursors, state->lane_cursors, sizeof job->cursors);
    audit_pacer_init(&job->pacer, audit_pace_of(source));

    lanes_start(&job->lanes, &job->error);
    return 0;
}

/* Moves the lanes' progress to the track, and stores it if a lane waits for that. Returns 0 or an
 * error, which may be one that a lane is retrying. */
static int collect(struct first_copy *job)
{
    struct mirror *mirror = job->track->mirror;
    struct mirror_state *state = &job->track->claim.state;
    struct lane_failure failure = {0};

    lanes_lock(&job->lanes);
    unsigned saves_wanted = job->saves_wanted;
    memcpy(state->lane_cursors, job->cursors, sizeof job->cursors);
    if (job->omits)
        state->omitting_id = job->to_id;
    mirror->progress.records += job->progress.records;
    mirror->progress.bytes += job->progress.bytes;
    job->progress = (struct ops_progress){0};
    for (unsigned i = 0; i < state->lane_count && failure.status == 0; i++)
        failure = job->failures[i];
    lanes_unlock(&job->lanes);
    ops_progress(mirror->options->observer, &mirror->progress);

    /* The state's own cursor is not ahead of any lane, so a stream that starts there skips
     * nothing. */
    struct kho_feed_cursor merged = state->lane_cursors[0];
    for (unsigned i = 1; i < state->lane_count; i++)
        if (kho_feed_cursor_merge(&merged, &state->lane_cursors[i]) != 0)
            return KHO_ECURSOR;
    state->cursor = merged;

    int rc = saves_wanted != job->saves_done ? session_save(job->track) : 0;
    if (rc != 0)
        return rc;

    /* This releases the lanes that wait in publish_page() for their cursors to be stored. */
    job->saves_done = saves_wanted;
    return session_fail(mirror, failure.side, failure.status);
}

int first_copy_step(struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct first_copy *job = mirror->first_copy;

    /* The first step divides the copy among lanes, and a later one starts them. */
    if (track->claim.state.lane_count == 0) {
        divide(track);
        return 0;
    }

    /* Only one track has lanes at a time, which bounds the memory. */
    if (job != NULL && job->track != track) {
        uv_sleep(WAIT_MS);
        return 0;
    }

    int rc = stream_renew_allowance(mirror, &track->records);
    if (rc != 0)
        return rc;
    if (job == NULL)
        return start(track);

    (void)audit_pacer_poll(&job->pacer, mirror->target.remote.connection,
                           mirror->options->observer);
    bool ended = lanes_poll(&job->lanes, true);
    rc = collect(job);
    if (!ended)
        return rc;

    /* The lanes have ended. If all have finished the first round, the track's own stream continues
     * from their merged cursor. Otherwise a later step starts them again. */
    if (job->error.status != 0) {
        *mirror->error = job->error;
        rc = job->error.status;
    }
    first_copy_stop(track);
    if (is_past_first_round(&track->claim.state.cursor))
        track->claim.state.lane_count = 0;
    reopen_stream(track);
    return rc;
}

void first_copy_stop(struct track *track)
{
    struct first_copy *job = track->mirror->first_copy;
    if (job == NULL || job->track != track)
        return;
    lanes_stop(&job->lanes);
    (void)lanes_finish(&job->lanes);
    free(job);
    track->mirror->first_copy = NULL;
}
