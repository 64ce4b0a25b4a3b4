/* mirror.c: the main loop of a mirror (see mirror.h).
 *
 * The mirror becomes the holder of its state in the target (mirror_state.h). It then reads the
 * source's feed, and writes each page to the copy while the next page is fetched. The cursor
 * advances when a page has been acknowledged. A heartbeat stores it once per second, and reports
 * the lag to both clusters.
 *
 * The first copy is made in a staging collection, which takes the name when the first round is
 * complete. The same happens after KHO_ECURSOR, so the name always belongs to a complete copy.
 *
 * Failure: every step is stored in the state before it is taken, and pages may be repeated, so the
 * mirror can be killed at any time. It waits for a cluster that is down. It ends only if it is
 * refused: the name belongs to a collection that it did not make, or another mirror is running. */
#include "client/ops/mirror/mirror.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/ops/base/escape.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/copy/copy.h"
#include "client/ops/copy/pages.h"
#include "client/ops/health/job_record.h"
#include "client/ops/mirror/mirror_state.h"

enum { PAUSE_MS = 250, INSPECT_S = 10, ONCE_PATIENCE_S = 30 };

/* One of the two clusters. */
struct side {
    const char *role; /* "source" or "target" */
    const struct target *target;
    struct remote remote;
};

struct mirror {
    const char *name;
    const struct mirror_options *options;
    struct ops_error *error;
    struct side source, target;
    struct mirror_claim claim;
    bool holding;                        /* the stored state names this process as its holder */
    struct kho_collection_info settings; /* the settings of the source collection */
    uint32_t named_id;           /* id of the target's collection with the mirrored name, or 0 */
    uint32_t empty_id;           /* id of the staging collection while it is known to be empty */
    uint64_t checked_epoch;      /* epoch of the target's map when check_target() last passed */
    double saved_s, inspected_s; /* when the state was stored, and the source's map was read */
    /* The cluster that was called last. An error message names this cluster. */
    const struct side *calling;
    int failure;      /* the error that was reported last; 0 if a page has been copied since */
    double failing_s; /* when the failures began */
    bool refused;     /* `error` says why the mirror ends */
    struct ops_progress progress;
};

/* --- Events and failures ---------------------------------------------------------------------- */

/* Returns KHO_ECANCELED if the mirror must stop. */
static int supervise(const struct mirror *mirror)
{
    return mirror->options->proceed(mirror->options->arg) ? 0 : KHO_ECANCELED;
}

static void announce(struct mirror *mirror, struct mirror_event event)
{
    ops_progress(mirror->options->observer, NULL);
    mirror->options->event(mirror->options->arg, &event);
}

static int refuse(struct mirror *mirror, int status, const char *cause)
{
    mirror->refused = true;
    return ops_fail(mirror->error, status, "cannot mirror %s to %s: %s", mirror->name,
                    mirror->options->target.seeds, cause);
}

/* Reports a failure unless it equals the previous one, and pauses before a retry. Returns false if
 * the mirror must end instead. With --once a user is waiting, so it gives up sooner. */
static bool recover(struct mirror *mirror, int status)
{
    const struct side *side = mirror->calling;
    if (mirror->refused || status == KHO_ECANCELED)
        return false;
    if (mirror->failure == 0)
        mirror->failing_s = copy_now_s();
    if (mirror->options->once &&
        (!copy_is_transient(status) || copy_now_s() - mirror->failing_s > ONCE_PATIENCE_S)) {
        ops_fail(mirror->error, status, "in the %s cluster: %s", side->role,
                 remote_strerror(&side->remote, status));
        refuse(mirror, status, mirror->error->message);
        return false;
    }
    if (status != mirror->failure)
        announce(mirror,
                 (struct mirror_event){MIRROR_WAITING, .status = status, .cluster = side->role});
    mirror->failure = status;
    uv_sleep(PAUSE_MS);
    return true;
}

/* Returns the connection to `side`, and remembers `side` for use in error messages. */
static struct remote *call(struct mirror *mirror, struct side *side)
{
    mirror->calling = side;
    return &side->remote;
}

/* --- The state -------------------------------------------------------------------------------- */

/* Ends the mirror if `status`, the result of a mirror_claim function, forbids it to continue. */
static int check_claim(struct mirror *mirror, int status)
{
    const char *holder = mirror->claim.state.holder;
    char cause[2 * MIRROR_HOLDER_SIZE];
    struct key_text escaped;
    mirror->calling = &mirror->target;
    if (status == KHO_EMALFORMED)
        return refuse(mirror, status,
                      "its state in kho.mirror has another format version, or is forged");
    if (status != -EBUSY)
        return status;
    mirror->holding = false;
    if (holder[0] == '\0')
        return refuse(mirror, status, "another process has taken over or promoted the copy");
    snprintf(cause, sizeof cause, "another mirror is running (%.96s); stop that one first",
             bytes_escape(holder, strlen(holder), &escaped));
    return refuse(mirror, status, cause);
}

static int save(struct mirror *mirror)
{
    double begun_s = copy_now_s();
    int rc = check_claim(mirror, mirror_claim_save(&mirror->claim));
    if (rc == 0) {
        mirror->holding = true;
        mirror->saved_s = begun_s;
    }
    return rc;
}

static void report(struct mirror *mirror, struct side *side, bool wait)
{
    const struct mirror_state *state = &mirror->claim.state;
    const struct mirror_record record = {.is_target = side == &mirror->target,
                                         .filling = state->staging[0] != '\0',
                                         .updated_at_ms = wall_clock_ms(),
                                         .copied_until_ms = state->copied_until_ms != 0
                                                                ? state->copied_until_ms
                                                                : state->staging_since_ms};
    (void)remote_report(&side->remote, HEALTH_PREFIX_MIRROR, mirror->name,
                        mirror_record_encode(&record), wait);
}

/* --- The collections -------------------------------------------------------------------------- */

static int inspect_source(struct mirror *mirror)
{
    struct kho_collection_info found;
    mirror->inspected_s = copy_now_s();
    int rc = remote_find(call(mirror, &mirror->source), mirror->name, &found);
    if (rc != 0 || found.id == 0)
        return rc != 0 ? rc : KHO_ENOCOLLECTION;
    if (found.id != mirror->settings.id)
        mirror->empty_id = 0; /* the staging collection has the old source's settings */
    mirror->settings = mirror->claim.state.settings = found;
    return 0;
}

/* Checks that the target has no collection of this name, unless it is the mirror's own copy. */
static int inspect_target(struct mirror *mirror)
{
    struct mirror_state *state = &mirror->claim.state;
    struct kho_collection_info named;
    int rc = remote_find(call(mirror, &mirror->target), mirror->name, &named);
    if (rc != 0)
        return rc;
    mirror->named_id = named.id;
    bool own = mirror_state_adopt(state, named.id);
    bool same_source = memcmp(state->source, mirror->source.remote.cluster, 16) == 0;
    if (own && same_source)
        return 0;
    if (named.id != 0 && (!mirror->options->take_over || mirror->holding))
        return refuse(mirror, KHO_ECOLLECTIONEXISTS,
                      "the target has a collection of that name that is not a mirror of this "
                      "cluster; rename it, or replace it with --once --take-over");
    /* Reset the state, and drop any staging collection that it names. */
    rc = remote_drop(&mirror->target.remote, state->staging);
    if (rc != 0)
        return rc;
    *state = (struct mirror_state){.named_id = named.id, .settings = mirror->settings};
    memcpy(state->source, mirror->source.remote.cluster, sizeof state->source);
    return 0;
}

/* Inspects the target again if its map has changed, because writes go to whichever collection has
 * the copy's name. Returns KHO_ECOLLECTIONGONE if the copy was dropped or renamed. */
static int check_target(struct mirror *mirror)
{
    uint64_t epoch = 0;
    int rc = remote_epoch(call(mirror, &mirror->target), &epoch);
    if (rc != 0 || epoch == mirror->checked_epoch)
        return rc;
    rc = inspect_target(mirror);
    if (rc == 0 && mirror->named_id == 0 && mirror->claim.state.staging[0] == '\0')
        rc = KHO_ECOLLECTIONGONE;
    if (rc == 0)
        mirror->checked_epoch = epoch;
    return rc;
}

/* Prepares a new full copy: drops any staging collection, picks a new name, resets the cursor. */
static int plan_staging(struct mirror *mirror)
{
    struct mirror_state *state = &mirror->claim.state;
    struct remote *target = call(mirror, &mirror->target);
    int rc = remote_drop(target, state->staging);
    if (rc != 0)
        return rc;
    remote_staging_name(mirror->name, MIRROR_STAGING, state->staging);
    state->staging_id = 0;
    state->staging_since_ms = wall_clock_ms();
    state->cursor = (struct kho_feed_cursor){{0}};
    return 0;
}

/* Creates the staging collection that the state names, unless it exists. */
static int create_staging(struct mirror *mirror)
{
    struct mirror_state *state = &mirror->claim.state;
    struct remote *target = call(mirror, &mirror->target);
    struct kho_collection_info found;
    int rc = remote_find(target, state->staging, &found);
    if (rc == 0 && found.id == 0) {
        rc = remote_create_copy(target, state->staging, &mirror->settings);
        if (rc == 0)
            rc = remote_find(target, state->staging, &found);
        mirror->empty_id = rc == 0 ? found.id : 0;
    }
    if (rc != 0)
        return rc;
    if (found.id != state->staging_id)
        state->cursor = (struct kho_feed_cursor){{0}};
    state->staging_id = found.id;
    /* During a failure, announce nothing, so that the failure remains the latest event. */
    if (mirror->failure == 0)
        announce(mirror, (struct mirror_event){MIRROR_FILLING, .staging = state->staging});
    return save(mirror);
}

/* Renames the complete staging collection to the mirrored name. The cursor is stored first, so that
 * it is valid whichever name the collection has after a crash. */
static int publish_staging(struct mirror *mirror)
{
    struct mirror_state *state = &mirror->claim.state;
    int rc = inspect_target(mirror);
    uint32_t replaced_id = mirror->named_id;
    if (rc == 0)
        rc = save(mirror);
    if (rc != 0 || state->staging[0] == '\0')
        return rc;
    rc = remote_rename(&mirror->target.remote, state->staging, mirror->name, replaced_id != 0);
    /* The queue that writes the pages has its own client, which must fetch the map with the rename.
     * Otherwise, nodes that still have the old map would store its writes in the old copy. */
    if (rc == 0)
        rc = inspect_target(mirror);
    if (rc != 0 || state->staging[0] != '\0')
        return rc != 0 ? rc : KHO_EUNAVAILABLE;
    announce(mirror, (struct mirror_event){MIRROR_FILLED, .replaced_id = replaced_id});
    return save(mirror);
}

/* --- Following the feed ----------------------------------------------------------------------- */

/* If they are due, saves the state, reports the lag and rereads the source's settings. It runs
 * before every write to the copy, so that this process soon notices if another has taken over. */
static int heartbeat(struct mirror *mirror)
{
    int rc = supervise(mirror);
    if (rc != 0 || copy_now_s() - mirror->saved_s < MIRROR_HEARTBEAT_MS / 1000.0)
        return rc;
    rc = save(mirror);
    report(mirror, &mirror->source, false);
    report(mirror, &mirror->target, false);
    return rc == 0 && copy_now_s() - mirror->inspected_s >= INSPECT_S ? inspect_source(mirror) : rc;
}

/* Writes a page to the copy. It checks the target before and after the write, so that the cursor
 * never passes a page that went to another collection. */
static int copy_page(struct mirror *mirror, const struct page *page)
{
    int rc = check_target(mirror);
    if (rc != 0)
        return rc;
    const struct mirror_state *state = &mirror->claim.state;
    struct copy copy = {.remote = call(mirror, &mirror->target),
                        .collection = state->staging[0] != '\0' ? state->staging : mirror->name,
                        .records = page->completion.records,
                        .count = page->completion.count,
                        .read_s = page->requested_s};
    mirror->empty_id = 0;
    copy_start(&copy);
    rc = copy_wait(&copy);
    return rc == 0 ? check_target(mirror) : rc;
}

/* Advances the cursor past a page that has been copied. */
static int finish_page(struct mirror *mirror, const struct kho_completion *page)
{
    struct mirror_state *state = &mirror->claim.state;
    state->cursor = *page->feed_cursor;
    mirror->progress.records += page->count;
    for (size_t i = 0; i < page->count; i++)
        mirror->progress.bytes += page->records[i].value_len;
    if (mirror->failure != 0)
        announce(mirror, (struct mirror_event){.kind = MIRROR_RESUMED});
    if (mirror->failure != 0 && state->staging[0] != '\0')
        announce(mirror, (struct mirror_event){MIRROR_FILLING, .staging = state->staging});
    mirror->failure = 0;
    ops_progress(mirror->options->observer, &mirror->progress);
    if (state->staging[0] != '\0')
        return page->done ? publish_staging(mirror) : 0;
    state->copied_until_ms = kho_feed_cursor_time_ms(&state->cursor);
    return 0;
}

/* Copies pages of the feed. With --once, returns 0 at the end of a round. Otherwise it returns only
 * after an error that a retry of the same call cannot fix. */
static int copy_pages(struct mirror *mirror, struct pages *pages)
{
    struct page page = {.requested_s = 0};
    bool held = false, done = false;
    int rc = 0;
    while (rc == 0 && !(done && mirror->options->once)) {
        rc = heartbeat(mirror);
        if (rc == 0 && !held) {
            mirror->calling = &mirror->source;
            rc = pages_next(pages, MIRROR_HEARTBEAT_MS / 4, &page);
            held = rc > 0;
            rc = held ? 0 : rc;
        } else if (rc == 0 && (rc = copy_page(mirror, &page)) == 0) {
            rc = finish_page(mirror, &page.completion);
            done = page.completion.done != 0;
            held = false;
            kho_completions_release(&page.completion, 1);
            if (rc != 0)
                break;
        }
        if (rc != 0 && copy_is_transient(rc) && recover(mirror, rc))
            rc = 0;
    }
    kho_completions_release(&page.completion, 1);
    return rc;
}

static int connect_side(struct mirror *mirror, struct side *side)
{
    struct remote *remote = call(mirror, side);
    return remote->connection != NULL ? 0 : remote_init(remote, side->target, mirror->error);
}

/* Returns true if the mirror can continue at its cursor, and false if it must start a new copy.
 * With a zero cursor, an existing staging collection must be known to be empty. Otherwise it might
 * hold records of an earlier source collection with the same name. */
static bool can_resume(const struct mirror *mirror)
{
    const struct mirror_state *state = &mirror->claim.state;
    static const struct kho_feed_cursor start;
    if (state->staging[0] == '\0')
        return state->copied_until_ms != 0;
    return state->staging_id == 0 || state->staging_id == mirror->empty_id ||
           memcmp(&state->cursor, &start, sizeof start) != 0;
}

/* Connects to both clusters, takes over the stored state, and ensures that the copy exists. */
static int prepare(struct mirror *mirror)
{
    struct mirror_state *state = &mirror->claim.state;
    int rc = connect_side(mirror, &mirror->source);
    if (rc == 0)
        rc = connect_side(mirror, &mirror->target);
    if (rc == 0 && memcmp(mirror->source.remote.cluster, mirror->target.remote.cluster, 16) == 0)
        return refuse(mirror, OPS_EUSAGE, "--to must name another cluster than the source");
    if (rc == 0 && !mirror->holding)
        rc = check_claim(mirror, mirror_claim_load(&mirror->claim));
    if (rc == 0)
        rc = inspect_source(mirror);
    if (rc == 0)
        rc = inspect_target(mirror);
    if (rc == 0 && !can_resume(mirror))
        rc = plan_staging(mirror);
    if (rc == 0)
        rc = save(mirror);
    if (rc == 0 && state->staging[0] != '\0')
        rc = create_staging(mirror);
    if (rc != 0)
        return rc;
    /* Ignore failures: reports are optional, and `kho status` also creates kho.health. */
    (void)remote_prepare_reports(&mirror->source.remote);
    (void)remote_prepare_reports(&mirror->target.remote);
    return 0;
}

/* Opens the feed at the state's cursor, and follows it like copy_pages(). */
static int follow_feed(struct mirror *mirror)
{
    struct pages pages;
    int rc = prepare(mirror);
    if (rc != 0)
        return rc;
    pages_init(&pages, &mirror->source.remote, mirror->name, &mirror->claim.state.cursor);
    rc = copy_pages(mirror, &pages);
    pages_fini(&pages);
    return rc;
}

/* Follows the feed. Returns 0 once a --once mirror has caught up, or the error that ends it. */
static int follow(struct mirror *mirror)
{
    int rc;
    while ((rc = supervise(mirror)) == 0 && (rc = follow_feed(mirror)) != 0) {
        if (rc == KHO_ECURSOR) {
            announce(mirror, (struct mirror_event){MIRROR_RESTARTED, .status = rc});
            rc = plan_staging(mirror);
        }
        /* Reopen the feed if a collection was dropped or replaced, or if a page was too old. */
        bool reopen = rc == KHO_ECOLLECTIONGONE || rc == -ETIME;
        if (rc != 0 && !reopen && !recover(mirror, rc))
            break;
    }
    return rc;
}

/* --- Starting and stopping -------------------------------------------------------------------- */

/* Releases the state after the mirror has ended with `status`. Returns like mirror_run(). */
static int finish(struct mirror *mirror, int status)
{
    ops_progress(mirror->options->observer, NULL);
    if (mirror->holding) {
        int rc = mirror_claim_release(&mirror->claim);
        if (status == 0 && rc != 0)
            status = refuse(mirror, rc, kho_strerror(rc));
        report(mirror, &mirror->source, mirror->failure == 0);
        report(mirror, &mirror->target, mirror->failure == 0);
    }
    if (status == KHO_ECANCELED && mirror->options->once)
        refuse(mirror, status, "it was interrupted; run it again to continue");
    return mirror->refused ? mirror->error->status : 0;
}

int mirror_run(const struct mirror_options *options, uint64_t *ret_records, struct ops_error *error)
{
    struct mirror mirror = {.name = options->name,
                            .options = options,
                            .error = error,
                            .source = {.role = "source", .target = &options->source},
                            .target = {.role = "target", .target = &options->target},
                            .progress = {.what = "mirror"}};
    mirror_claim_init(&mirror.claim, &mirror.target.remote, options->name);
    mirror.claim.proceed = options->proceed;
    mirror.claim.arg = options->arg;
    int rc = finish(&mirror, follow(&mirror));
    if (rc == 0)
        *ret_records = mirror.progress.records;
    remote_fini(&mirror.source.remote);
    remote_fini(&mirror.target.remote);
    return rc;
}
