/* sweep.c: finds the records that may be garbage, and passes them to garbage.c name by name.
 *
 * A *full* pass lists a whole collection. It first sets a feed cursor, so that later passes need
 * only list the groups that the feed reports, and those for which a *reminder* is due. A reminder
 * stands for an unfinished upload, for garbage in its grace period, or for a name that has failed.
 *
 * Memory is bounded. If there are too many groups or reminders, the surplus is forgotten, and the
 * next full pass comes sooner.
 *
 * A restarted sweep continues from the stored schedule, also within a listing. That has no
 * reminders, so its horizon is no later than the first of them. An outdated schedule stays valid,
 * because the feed then repeats the changes from which the newer reminders have come. */
#include "client/tools/object/sweep.h"

#include <errno.h>
#include <search.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/api/audit.h>
#include <internal/base/clock.h>

#include "client/tools/object/garbage.h"
#include "client/tools/object/key_pace.h"

#define FULL_INTERVAL_MS (UINT64_C(30) * 24 * 3600 * 1000)
enum {
    OVERFLOW_DELAY_MS = 6 * 3600 * 1000, /* until the full pass that finds what was forgotten */
    ENTRIES_MAX = 1 << 16,               /* of groups, of reminders and of listed records, each */
    PAGE_RECORDS = 128,                  /* each costs its value, if 0.6.0 has stored it */
    STORE_LISTING_MS = 60 * 1000, /* the age at which a schedule is replaced during a listing, */
    STORE_IDLE_MS = 3600 * 1000,  /* if nothing has changed, */
    STORE_WORSE_MS = 24 * 3600 * 1000, /* and by one with an earlier horizon */
    UNSWEPT_MAX_MS = 600 * 1000,       /* how long listed records wait for others of their name */
    PAUSE_SLICE_US = 100000
};

/* A group that must be listed at some time. `upload` is zero unless an upload is the reason. */
struct reminder {
    struct kho_id upload;
    uint64_t due_ms;
    bool abandoned; /* as in struct collector */
    size_t len;
    uint8_t group[];
};

static const struct reminder AT_ONCE;

/* A set of reminders: a tree of tsearch(3). */
struct set {
    void *root;
    size_t count;
};

struct sweep_collection {
    struct sweep_collection *next;
    uint32_t id;
    bool is_loaded;                 /* the stored schedule has been looked for */
    struct sweep_schedule schedule; /* its horizon does not count the reminders */
    struct set reminders;
    uint64_t stored_ms, stored_horizon_ms; /* of the stored schedule; 0 if there is none */
};

/* One pass over one collection. */
struct pass {
    struct collector collector;
    struct sweep_collection *state;
    uint64_t begun_ms;
    bool lists_all;     /* it begins a listing of the whole collection */
    bool resumes;       /* it continues such a listing */
    struct set groups;  /* the groups to list */
    struct set earlier; /* the reminders from before this pass */
    struct found **records;
    size_t record_count;
    unsigned retries; /* since the last request that succeeded */
    int status;       /* 0, or the error that has ended the pass */
};

static void failure_note(struct pass *pass, int status, struct object_name name)
{
    struct sweep_result *result = pass->collector.result;
    bool broken = status == KHO_EOBJECTHEAD || status == KHO_EOBJECTCHUNK;
    result->broken += broken;
    result->failed += !broken;
    if (result->status != 0)
        return;
    result->status = status;
    snprintf(result->collection, sizeof result->collection, "%s", pass->collector.store.collection);
    result->name.len = name.len;
    if (name.len > 0)
        memcpy(result->name.bytes, name.bytes, name.len);
}

/* Returns false if the pass has ended. */
static bool pass_continues(struct pass *pass)
{
    const struct sweep_options *options = pass->collector.options;
    if (pass->status == 0 && !options->proceed(pass->collector.result, options->arg))
        pass->status = KHO_ECANCELED;
    return pass->status == 0;
}

static void pass_pause(struct pass *pass, uint64_t until_ns)
{
    for (uint64_t now_ns; pass_continues(pass) && (now_ns = clock_ns()) < until_ns;)
        usleep((useconds_t)kho_min((until_ns - now_ns) / 1000 + 1, PAUSE_SLICE_US));
}

/* Returns true, after a pause, if a request that has ended with `status` must be repeated. */
static bool pass_retries(struct pass *pass, int status)
{
    if (!kho_error_is_retryable(status) || status == KHO_ECOLLECTIONGONE ||
        pass->retries == pass->collector.options->retries) {
        pass->retries = 0;
        return false;
    }
    pass_pause(pass, clock_ns() + pass->retries++ * UINT64_C(1000000000));
    return pass->status == 0;
}

/* --- Groups and reminders --------------------------------------------------------------------- */

static int reminder_compare(const void *a, const void *b)
{
    const struct reminder *x = a, *y = b;
    int order = memcmp(&x->upload, &y->upload, sizeof x->upload);
    if (order != 0 || !kho_id_is_zero(&x->upload))
        return order;
    return x->len != y->len ? (int)x->len - (int)y->len : memcmp(x->group, y->group, x->len);
}

/* Returns true if `wanted` replaces an equal reminder. One for an abandoned upload prevails,
 * because is_overdue() depends on its time. Otherwise the earlier one does. */
static bool reminder_prevails(const struct reminder *wanted, const struct reminder *stored)
{
    if (wanted->abandoned != stored->abandoned)
        return wanted->abandoned;
    return wanted->due_ms < stored->due_ms;
}

/* Adds a reminder for the group of `name`, with the upload and the time of `wanted`. A full set can
 * only update the reminders that it has. */
static void set_add(struct pass *pass, struct set *set, const struct reminder *wanted,
                    struct object_name name)
{
    const uint8_t *start = name.bytes, separator = (uint8_t)pass->collector.store.separator;
    const uint8_t *end = memchr(start, separator, name.len);
    size_t len = end != NULL ? (size_t)(end - start) : name.len;

    struct reminder *added = malloc(sizeof *added + len + 1), **stored = NULL;
    if (added != NULL) {
        *added = *wanted;
        memcpy(added->group, start, len);
        added->group[len] = separator; /* the group of "/a" would otherwise have an empty key */
        added->len = len + 1;
        stored = set->count < ENTRIES_MAX ? tsearch(added, &set->root, reminder_compare)
                                          : tfind(added, &set->root, reminder_compare);
    }

    /* If the reminder cannot be kept, the next full pass is brought forward to find its group. */
    if (stored == NULL) {
        uint64_t due_ms = kho_max(wanted->due_ms, wall_clock_ms() + OVERFLOW_DELAY_MS);
        pass->state->schedule.horizon_ms = kho_min(pass->state->schedule.horizon_ms, due_ms);
    } else if (*stored == added) {
        set->count++;
        return;
    } else if (reminder_prevails(wanted, *stored)) {
        (*stored)->due_ms = wanted->due_ms;
        (*stored)->abandoned = wanted->abandoned;
    }
    free(added);
}

static void postpone(struct collector *collector, const struct found *record, uint64_t due_ms,
                     bool abandoned)
{
    struct pass *pass = KHO_CONTAINER_OF(collector, struct pass, collector);
    const struct reminder wanted = {record->fields.upload, due_ms, abandoned, 0};
    set_add(pass, &pass->state->reminders, &wanted, record->fields.name);
}

static bool is_overdue(const struct collector *collector, const struct kho_id *upload)
{
    const struct pass *pass = KHO_CONTAINER_OF(collector, struct pass, collector);
    struct reminder *const *found =
        tfind(&(struct reminder){.upload = *upload}, &pass->earlier.root, reminder_compare);
    return found != NULL && (*found)->abandoned &&
           (*found)->due_ms <= kho_min(pass->begun_ms, garbage_time_ms(collector));
}

/* Returns true if this pass will list the group of a reminder. */
static bool pass_lists(const struct pass *pass, struct object_name group)
{
    union {
        struct reminder reminder;
        uint8_t bytes[sizeof(struct reminder) + KHO_KEY_MAX + 1];
    } probe = {.reminder = {.len = group.len}};
    if (pass->lists_all)
        return true;
    memcpy(probe.bytes + offsetof(struct reminder, group), group.bytes, group.len);
    return tfind(&probe, &pass->groups.root, reminder_compare) != NULL;
}

/* Selects the group of an earlier reminder that is due, and keeps any other that may be needed. */
static void reminder_visit(const void *node, VISIT order, void *arg)
{
    const struct reminder *reminder = *(struct reminder *const *)node;
    const struct object_name group = {reminder->group, reminder->len};
    struct pass *pass = arg;
    if (order != postorder && order != leaf)
        return;

    /* A resumed listing may be past the group, so the reminder waits for the next pass. */
    if (reminder->due_ms <= pass->begun_ms && !pass->resumes)
        set_add(pass, &pass->groups, &AT_ONCE, group);
    /* A listing of the group adds the reminder again, unless its upload has been completed. It
     * cannot know since when an upload has been abandoned. */
    else if (reminder->abandoned || !pass_lists(pass, group))
        set_add(pass, &pass->state->reminders, reminder, group);
}

/* Selects the group of a change, unless that only deletes a chunk or a part record. */
static int change_visit(const struct kho_result *change, void *arg)
{
    struct pass *pass = arg;
    struct object_key_fields key =
        object_key_parse(change->key, change->key_len, pass->collector.store.separator);
    if (key.kind == OBJECT_KEY_HEAD || key.kind == OBJECT_KEY_MARKER ||
        (key.kind != OBJECT_KEY_FOREIGN && !change->deleted))
        set_add(pass, &pass->groups, &AT_ONCE, key.name);
    return pass_continues(pass) ? 0 : pass->status;
}

/* --- The stored schedule ---------------------------------------------------------------------- */

static void horizon_visit(const void *node, VISIT order, void *arg)
{
    uint64_t *horizon_ms = arg;
    (void)order;
    *horizon_ms = kho_min(*horizon_ms, (*(struct reminder *const *)node)->due_ms);
}

static uint64_t horizon_with_reminders(const struct sweep_collection *state)
{
    uint64_t horizon_ms = state->schedule.horizon_ms;
    twalk_r(state->reminders.root, horizon_visit, &horizon_ms);
    return horizon_ms;
}

/* Takes over the schedule of an earlier process. Without one, a full pass is due. */
static void schedule_load(struct pass *pass)
{
    const struct sweep_options *options = pass->collector.options;
    struct sweep_collection *state = pass->state;
    struct sweep_schedule stored;
    int status;
    if (state->is_loaded || options->load == NULL)
        return;
    do
        status = options->load(&pass->collector.store, options, &stored);
    while (pass_retries(pass, status));
    state->is_loaded = pass->status == 0;
    if (status != 0)
        return;

    /* A horizon that comes from a wrong clock must not suspend the full passes. */
    stored.horizon_ms = kho_min(stored.horizon_ms, wall_clock_ms() + FULL_INTERVAL_MS);
    state->schedule = stored;
    state->stored_ms = kho_feed_cursor_time_ms(&stored.cursor);
    state->stored_horizon_ms = stored.horizon_ms;
}

/* Stores the schedule, if the stored one is at least `age_ms` old. A failure only costs the next
 * process more work, so it is not reported. */
static void schedule_store(struct pass *pass, uint64_t age_ms)
{
    const struct sweep_options *options = pass->collector.options;
    struct sweep_collection *state = pass->state;
    uint64_t now_ms = wall_clock_ms();
    if (options->store == NULL ||
        (now_ms >= state->stored_ms && now_ms - state->stored_ms < age_ms))
        return;

    struct sweep_schedule schedule = state->schedule;
    schedule.horizon_ms = horizon_with_reminders(state);
    if (options->store(&pass->collector.store, options, &schedule) != 0)
        return;
    state->stored_ms = now_ms;
    state->stored_horizon_ms = schedule.horizon_ms;
}

/* --- Listing ---------------------------------------------------------------------------------- */

/* Orders by name, and then by upload. */
static int found_compare(const void *a, const void *b)
{
    const struct found *x = *(struct found *const *)a, *y = *(struct found *const *)b;
    if (x->fields.name.len != y->fields.name.len)
        return (int)x->fields.name.len - (int)y->fields.name.len;
    return memcmp(x->key, y->key, kho_min(x->key_len, y->key_len));
}

/* Sweeps the records that were listed, and frees them. */
static void records_sweep(struct pass *pass)
{
    struct found **records = pass->records;
    qsort(records, pass->record_count, sizeof *records, found_compare);

    /* The sort has made each name's records adjacent, so they are judged together against its
     * head. */
    for (size_t start = 0, end = 0; start < pass->record_count && pass_continues(pass);
         start = end) {
        const struct object_name name = records[start]->fields.name;
        while (end < pass->record_count && kho_bytes_equal(name.bytes, name.len, records[end]->key,
                                                           records[end]->fields.name.len))
            end++;

        /* The loss of the collection ends the pass. After any other failure, this pass goes on, and
         * the next one tries the name again. */
        int status = garbage_collect(&pass->collector, records + start, end - start);
        if (status == KHO_ECOLLECTIONGONE || status == KHO_ENOCOLLECTION) {
            pass->status = status;
        } else if (status != 0) {
            failure_note(pass, status, name);
            set_add(pass, &pass->state->reminders, &AT_ONCE, name);
        }
    }

    while (pass->record_count > 0)
        free(records[--pass->record_count]);
}

static int record_add(struct pass *pass, const struct kho_result *record)
{
    int separator = pass->collector.store.separator;
    pass->collector.result->records++;
    pass->collector.result->bytes += record->value_len;
    if (record->status != 0)
        failure_note(pass, record->status, (struct object_name){0});

    /* Heads and foreign keys are never garbage. */
    if (record->status != 0 ||
        object_key_parse(record->key, record->key_len, separator).kind <= OBJECT_KEY_HEAD)
        return 0;

    if (pass->record_count == ENTRIES_MAX)
        records_sweep(pass);
    struct found *found = malloc(sizeof *found + record->key_len);
    if (found == NULL)
        return -ENOMEM;

    /* The key is parsed again, because `fields` must point into the copy, which outlives the
     * page. */
    *found = (struct found){
        .version = record->version, .value_len = record->value_len, .key_len = record->key_len};
    memcpy(found->key, record->key, record->key_len);
    found->fields = object_key_parse(found->key, found->key_len, separator);
    pass->records[pass->record_count++] = found;
    return 0;
}

/* Notes that the listing of the whole collection has been swept up to `position`. */
static void listing_reached(struct pass *pass, struct kho_cursor position)
{
    pass->state->schedule.position = position;
    pass->collector.result->position = (struct sweep_position){pass->state->id, position};
    schedule_store(pass, STORE_LISTING_MS);
}

/* Lists and sweeps a group. If `group` is NULL, it continues the listing of the whole collection.
 */
static int listing_sweep(struct pass *pass, const struct kho_item *group)
{
    struct kho_request request = {.operation = group != NULL ? KHO_OP_LIST_GROUP : KHO_OP_LIST,
                                  .items = group,
                                  .count = PAGE_RECORDS};
    if (group == NULL)
        request.cursor = pass->state->schedule.position;
    uint64_t swept_ms = clock_ms();
    int status = 0;
    for (bool done = false; status == 0 && !done && pass->status == 0;) {
        uint64_t begun_ms = clock_ms(), bytes = 0;
        struct kho_completion page;

        /* A damaged record must not end the listing, so only the page's own status counts. */
        (void)object_call(&pass->collector.store, request, &page);
        if (pass_retries(pass, page.status)) {
            kho_completions_release(&page, 1);
            continue;
        }

        status = page.status < 0 ? page.status : 0;
        uint64_t took_ms = clock_ms() - begun_ms;
        for (size_t i = 0; status == 0 && i < page.count; i++) {
            bytes += key_pace_bytes(&page.records[i]);
            status = record_add(pass, &page.records[i]);
        }
        request.cursor = page.next;
        done = page.done != 0;
        kho_completions_release(&page, 1);

        /* Records wait for others of their name, but not for ever, because they hold back the
         * cursor. */
        if (clock_ms() >= swept_ms + UNSWEPT_MAX_MS)
            records_sweep(pass);

        /* The cursor must not pass records that are listed but not yet swept, because a resumed
         * pass would skip them. */
        if (pass->record_count == 0 && status == 0 && pass->status == 0 && !done) {
            if (group == NULL)
                listing_reached(pass, request.cursor);
            swept_ms = clock_ms();
        }

        uint64_t rate = pass->collector.options->bytes_per_second;
        pass_pause(pass, clock_ns() + key_pace_pause_ms(rate, bytes, took_ms) * 1000000);
    }

    records_sweep(pass);
    return status;
}

static void group_visit(const void *node, VISIT order, void *arg)
{
    const struct reminder *reminder = *(struct reminder *const *)node;
    struct pass *pass = arg;
    if (order != postorder && order != leaf)
        return;
    if (pass->status == 0) {
        int status = listing_sweep(
            pass, &(struct kho_item){.key = reminder->group, .key_len = reminder->len});
        pass->status = pass->status != 0 ? pass->status : status;
    }
    if (pass->status != 0)
        set_add(pass, &pass->state->reminders, reminder,
                (struct object_name){reminder->group, reminder->len});
}

/* --- Passes ----------------------------------------------------------------------------------- */

static int change_ignore(const struct kho_result *change, void *arg)
{
    (void)change;
    (void)arg;
    return 0;
}

/* Sets the feed's cursor, so that later passes see what changes during the listing. */
static int listing_begin(struct pass *pass)
{
    struct sweep_schedule schedule = {.horizon_ms = pass->begun_ms + FULL_INTERVAL_MS,
                                      .is_listing = true};
    kho_feed_cursor_init(KHO_FEED_FROM_NOW, 0, 1, &schedule.cursor);
    int status;
    do
        status = object_feed_round(&pass->collector.store, &schedule.cursor, change_ignore, NULL);
    while (pass_retries(pass, status));
    pass->state->schedule = status == 0 ? schedule : (struct sweep_schedule){0};
    return status;
}

static int full_pass(struct pass *pass)
{
    struct sweep_collection *state = pass->state;
    pass->lists_all = !pass->resumes;
    int status = pass->resumes ? 0 : listing_begin(pass);
    twalk_r(pass->earlier.root, reminder_visit, pass);
    if (status != 0)
        return status;

    pass->collector.result->position = (struct sweep_position){state->id, state->schedule.position};
    status = listing_sweep(pass, NULL);

    /* The next pass continues an interrupted listing. After a lasting error, such as an invalid
     * position, it begins a new one. */
    if (status != 0 && !kho_error_is_retryable(status))
        state->schedule = (struct sweep_schedule){0};
    else if (status == 0 && pass->status == 0)
        state->schedule.is_listing = false;
    schedule_store(pass, 0);
    return status;
}

/* Lists the groups that have changed, and those with a reminder that is due. Returns KHO_ECURSOR,
 * and does nothing, if the feed refuses its cursor. */
static int partial_pass(struct pass *pass)
{
    struct sweep_collection *state = pass->state;
    int status =
        object_feed_round(&pass->collector.store, &state->schedule.cursor, change_visit, pass);
    if (status == KHO_ECURSOR)
        return status;
    twalk_r(pass->earlier.root, reminder_visit, pass);
    twalk_r(pass->groups.root, group_visit, pass);
    if (status != 0 || pass->status != 0)
        return status;

    /* An earlier horizon would cost the next process a full pass. Reminders mostly go soon, and
     * until then it is cheaper to let that process repeat the changes. */
    if (horizon_with_reminders(state) < state->stored_horizon_ms)
        schedule_store(pass, STORE_WORSE_MS);
    else
        schedule_store(pass, pass->groups.count > 0 ? 0 : STORE_IDLE_MS);
    return 0;
}

static void collection_sweep(struct pass *pass)
{
    struct sweep_collection *state = pass->state;
    schedule_load(pass);
    if (pass->status != 0)
        return;

    pass->begun_ms = wall_clock_ms();
    pass->collector.cursor = &state->schedule.cursor;
    pass->resumes = state->schedule.is_listing;
    pass->earlier = state->reminders;
    state->reminders = (struct set){0};

    int status = KHO_ECURSOR;
    if (!pass->resumes && pass->begun_ms < state->schedule.horizon_ms)
        status = partial_pass(pass);
    if (status == KHO_ECURSOR)
        status = full_pass(pass);

    /* A cancelled pass is no failure, nor is a collection that has gone meanwhile. */
    status = pass->status != 0 ? pass->status : status;
    if (status != 0 && status != KHO_ECANCELED && status != KHO_ECOLLECTIONGONE &&
        status != KHO_ENOCOLLECTION)
        failure_note(pass, status, (struct object_name){0});

    tdestroy(pass->groups.root, free);
    tdestroy(pass->earlier.root, free);
}

/* Moves the state of a collection from `from` to `to`, or creates it there. */
static struct sweep_collection *state_move(struct sweep *from, struct sweep *to, uint32_t id)
{
    struct sweep_collection **link = &from->collections;
    while (*link != NULL && (*link)->id != id)
        link = &(*link)->next;
    struct sweep_collection *state = *link != NULL ? *link : calloc(1, sizeof *state);
    if (state == NULL)
        return NULL;
    *link = state->next;
    state->id = id;
    state->next = to->collections;
    to->collections = state;
    return state;
}

int sweep_pass(struct sweep *sweep, struct kho_queue *queue, const struct sweep_options *options,
               struct sweep_result *ret_result)
{
    struct object_store cluster = {.queue = queue};
    struct kho_completion map;
    struct sweep before = *sweep;
    struct found **records = calloc(ENTRIES_MAX, sizeof *records);
    int status = object_call(&cluster, (struct kho_request){.operation = KHO_OP_COLLECTIONS}, &map);
    *ret_result = (struct sweep_result){.status = records != NULL ? status : -ENOMEM};

    /* The loop moves the states that are still needed back from `before`. After an error, the sweep
     * keeps them all. */
    if (ret_result->status == 0)
        sweep->collections = NULL;
    else
        before.collections = NULL;

    for (size_t i = 0; records != NULL && i < map.count; i++) {
        const struct kho_collection_info *info = &map.collections[i];
        if (!object_collection_is_live(info) ||
            (options->only != NULL && strcmp(options->only, info->name) != 0))
            continue;

        struct pass pass = {.collector = {.options = options,
                                          .result = ret_result,
                                          .postpone = postpone,
                                          .is_overdue = is_overdue},
                            .state = state_move(&before, sweep, info->id),
                            .records = records};
        object_store_init(&pass.collector.store, queue, info);
        pass.collector.store.actor = KHO_ACTOR_SWEEP;

        ret_result->collections++;

        if (pass.state == NULL)
            failure_note(&pass, -ENOMEM, (struct object_name){0});
        else if (pass_continues(&pass))
            collection_sweep(&pass);
        if (pass.status == KHO_ECANCELED)
            ret_result->status = KHO_ECANCELED;
    }

    sweep_fini(&before); /* the collections that are gone */
    kho_completions_release(&map, 1);
    free(records);
    return ret_result->status;
}

void sweep_fini(struct sweep *sweep)
{
    while (sweep->collections != NULL) {
        struct sweep_collection *state = sweep->collections;
        sweep->collections = state->next;
        tdestroy(state->reminders.root, free);
        free(state);
    }
}
