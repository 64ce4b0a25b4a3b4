/* sweep.c: finds the records that may be garbage, and passes them to garbage.c name by name.
 *
 * A *full* pass lists a whole collection. It first sets a feed cursor, so that later passes need
 * only list the groups that the feed reports, and those for which a *reminder* is due. A reminder
 * stands for an unfinished upload, for garbage in its grace period, or for a name that has failed.
 *
 * Memory is bounded. If there are too many groups or reminders, the surplus is forgotten, and the
 * next full pass comes sooner. A restarted sweep knows at most the position of an interrupted
 * listing. It finishes that pass, and then lists what it has skipped. */
#include "client/tools/object/sweep.h"

#include <errno.h>
#include <search.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/api/audit.h>
#include <internal/base/clock.h>

#include "client/tools/object/garbage.h"

#define FULL_INTERVAL_MS (UINT64_C(30) * 24 * 3600 * 1000)
enum {
    OVERFLOW_DELAY_MS = 6 * 3600 * 1000, /* until the full pass that finds what was forgotten */
    ENTRIES_MAX = 1 << 16,               /* of groups, of reminders and of listed records, each */
    PAGE_RECORDS = 128,                  /* the nodes read up to 1 MiB for each */
    DEFAULT_BYTES_PER_SECOND = 64 << 20,
    UNSWEPT_MAX_MS = 600 * 1000, /* how long listed records wait for others of their name */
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
    struct kho_feed_cursor cursor;
    uint64_t full_due_ms;
    struct set reminders;
};

/* One pass over one collection. */
struct pass {
    struct collector collector;
    struct sweep_collection *state;
    uint64_t begun_ms;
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

/* Returns true, after a pause, if a request that has ended with `status` must be repeated. A
 * listing can take weeks, and one that fails starts again from the beginning. */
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
        pass->state->full_due_ms = kho_min(pass->state->full_due_ms, due_ms);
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

/* Selects the group of an earlier reminder that is due, and keeps any other. */
static void reminder_visit(const void *node, VISIT order, void *arg)
{
    const struct reminder *reminder = *(struct reminder *const *)node;
    const struct object_name group = {reminder->group, reminder->len};
    struct pass *pass = arg;
    if (order != postorder && order != leaf)
        return;
    if (reminder->due_ms <= pass->begun_ms)
        set_add(pass, &pass->groups, &AT_ONCE, group);
    else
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

/* Waits until the rate allows the next page, after a page of `bytes` that began at `begun_ns`. */
static void pass_throttle(struct pass *pass, uint64_t begun_ns, uint64_t bytes)
{
    uint64_t rate = pass->collector.options->bytes_per_second;
    uint64_t until_ns =
        begun_ns +
        (uint64_t)(1e9 * (double)bytes / (double)(rate != 0 ? rate : DEFAULT_BYTES_PER_SECOND));
    pass_pause(pass, until_ns);
}

/* Lists and sweeps a group, or the whole collection if `group` is NULL. It starts at `cursor`, and
 * advances that past the records that it has swept. */
static int listing_sweep(struct pass *pass, const struct kho_item *group, struct kho_cursor *cursor)
{
    struct kho_request request = {.operation = group != NULL ? KHO_OP_LIST_GROUP : KHO_OP_LIST,
                                  .items = group,
                                  .count = PAGE_RECORDS,
                                  .cursor = *cursor};
    uint64_t swept_ms = clock_ms();
    int status = 0;
    for (bool done = false; status == 0 && !done && pass->status == 0;) {
        uint64_t begun_ns = clock_ns(), bytes_before = pass->collector.result->bytes;
        struct kho_completion page;

        /* A damaged record must not end the listing, so only the page's own status counts. */
        (void)object_call(&pass->collector.store, request, &page);
        if (pass_retries(pass, page.status)) {
            kho_completions_release(&page, 1);
            continue;
        }

        status = page.status < 0 ? page.status : 0;
        for (size_t i = 0; status == 0 && i < page.count; i++)
            status = record_add(pass, &page.records[i]);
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
            *cursor = request.cursor;
            swept_ms = clock_ms();
        }

        pass_throttle(pass, begun_ns, pass->collector.result->bytes - bytes_before);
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
            pass, &(struct kho_item){.key = reminder->group, .key_len = reminder->len},
            &(struct kho_cursor){{0}});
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

static int full_pass(struct pass *pass)
{
    struct sweep_collection *state = pass->state;
    struct sweep_position *position = &pass->collector.result->position;
    bool resumed = position->collection == state->id;
    if (!resumed)
        *position = (struct sweep_position){.collection = state->id};

    /* This precedes the listing, during which set_add() may bring the time forward. */
    state->full_due_ms = pass->begun_ms + FULL_INTERVAL_MS;

    /* Set the feed's cursor before the listing, so that the next pass sees what changes
     * meanwhile. */
    kho_feed_cursor_init(KHO_FEED_FROM_NOW, 0, 1, &state->cursor);
    int status;
    do
        status = object_feed_round(&pass->collector.store, &state->cursor, change_ignore, NULL);
    while (pass_retries(pass, status));
    if (status == 0)
        status = listing_sweep(pass, NULL, &position->cursor);

    /* A listing that has failed or was resumed has skipped records, so the next pass is a full one
     * too. */
    if (status != 0 || pass->status != 0 || resumed)
        state->full_due_ms = 0;
    return status;
}

static void collection_sweep(struct pass *pass)
{
    struct sweep_collection *state = pass->state;
    pass->begun_ms = wall_clock_ms();
    pass->collector.cursor = &state->cursor;

    /* Reminders that are due select their groups, and the others are kept for a later pass. */
    pass->earlier = state->reminders;
    state->reminders = (struct set){0};
    twalk_r(pass->earlier.root, reminder_visit, pass);

    /* List only the selected groups, unless a full pass is due or the feed refuses its cursor. */
    int status = KHO_ECURSOR;
    if (pass->begun_ms < state->full_due_ms)
        status = object_feed_round(&pass->collector.store, &state->cursor, change_visit, pass);
    if (status == KHO_ECURSOR)
        status = full_pass(pass);
    else
        twalk_r(pass->groups.root, group_visit, pass);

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
    *ret_result = (struct sweep_result){.status = records != NULL ? status : -ENOMEM,
                                        .position = options->from};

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

        /* A resumed pass skips the collections before the one at which it was interrupted. */
        if (pass.state == NULL)
            failure_note(&pass, -ENOMEM, (struct object_name){0});
        else if (info->id >= options->from.collection && pass_continues(&pass))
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
