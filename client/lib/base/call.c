/* call.c: owns the table of calls by id, and the calls' timers.
 *
 * A call begins, sets timers as its kind requires, ends, is delivered by client_next_done(), and is
 * released. call_begin() reserves an entry in the table and in the timer heap, so that setting a
 * timer and ending the call need no memory. */
#include "client/lib/base/call.h"

#include <internal/base/quantities.h>

#include "client/lib/base/context.h"

/* --- Table ------------------------------------------------------------------------------------ */

/* Reserves an entry for one more call in the table and in the timer heap. Returns 0 or -ENOMEM. */
static int call_reserve(struct client *client)
{
    struct call_table *table = &client->call_table;
    if (table->free_count > 0)
        return 0;

    uint32_t capacity = table->capacity == 0 ? 64 : table->capacity * 2;
    struct call **slots = (struct call **)client_allocate_zeroed(client, capacity * sizeof *slots);
    struct call **heap = (struct call **)client_allocate_zeroed(client, capacity * sizeof *heap);
    uint32_t *serials = (uint32_t *)client_allocate_zeroed(client, capacity * sizeof *serials);
    uint32_t *frees = (uint32_t *)client_allocate_zeroed(client, capacity * sizeof *frees);
    if (slots == NULL || heap == NULL || serials == NULL || frees == NULL) {
        client_release(client, slots);
        client_release(client, heap);
        client_release(client, serials);
        client_release(client, frees);
        return -ENOMEM;
    }

    if (table->capacity > 0) {
        memcpy(slots, table->slots, table->capacity * sizeof *slots);
        memcpy(serials, table->serials, table->capacity * sizeof *serials);
        memcpy(heap, client->timers.heap, client->timers.count * sizeof *heap);
    }
    client_release(client, table->slots);
    client_release(client, table->serials);
    client_release(client, table->free_slots);
    client_release(client, client->timers.heap);

    /* The free slots are a stack, so this order hands out the lowest one first. */
    for (uint32_t i = capacity; i > table->capacity; i--)
        frees[table->free_count++] = i - 1;
    table->slots = slots;
    table->serials = serials;
    table->free_slots = frees;
    table->capacity = capacity;
    client->timers.heap = heap;
    client->timers.capacity = capacity;
    return 0;
}

static struct call *call_find(const struct client *client, kho_call_id id)
{
    uint32_t slot = (uint32_t)id - 1;
    if ((uint32_t)id == 0 || slot >= client->call_table.capacity ||
        client->call_table.serials[slot] != (uint32_t)(id >> 32))
        return NULL;
    return client->call_table.slots[slot];
}

int call_register(struct client *client, struct call *call, const struct call_kind *kind,
                  uint64_t deadline_ns, struct kho_now now)
{
    struct call_table *table = &client->call_table;
    KHO_ASSERT(kind->timer != NULL && kind->cancel != NULL && kind->release != NULL);
    if (call_reserve(client) != 0)
        return -ENOMEM;

    call->kind = kind;
    call->slot = table->free_slots[--table->free_count];
    call->timer_index = UINT32_MAX;
    call->timer_ns = CLIENT_NEVER;
    queue_init(&call->timer_link);
    call->started_ns = now.mono_ns;
    call->deadline_ns = deadline_ns;
    call->ended = false;
    call->outlives_result = false;

    /* The id includes the slot's serial number, so the id of an earlier call cannot match this one.
     * Its slot counts from 1, so that no id is 0. */
    table->slots[call->slot] = call;
    table->serials[call->slot]++;
    call->done.call = (uint64_t)table->serials[call->slot] << 32 | (call->slot + 1);
    call->done.last = true;

    /* While this count is above 0, the client adopts a newer map at once, instead of waiting until
     * half of the reachable nodes hold it (R5). */
    client->newest_map_calls += call_wants_newest(kind);
    call_timer_set(client, call, call->deadline_ns);
    return 0;
}

int call_begin(struct client *client, struct call *call, const struct call_kind *kind,
               enum client_verb verb, uint32_t deadline_ms, void *context, struct kho_now now)
{
    if (client->closing)
        return KHO_ECLOSED;
    uint32_t ms = deadline_ms == 0 ? client->default_deadline_ms : deadline_ms;
    ms = (uint32_t)kho_min(ms, KHO_DEADLINE_MAX_MS);
    if (call_register(client, call, kind, now.mono_ns + (uint64_t)ms * MS_NS, now) != 0)
        return -ENOMEM;
    call->done.verb = verb;
    call->done.context = context;
    queue_push(&client->calls, &call->link);
    client->relay_enabled |=
        verb <= CLIENT_SCAN || verb == CLIENT_MAP_REFRESH || verb == CLIENT_AUDIT;
    return 0;
}

int call_submit(struct client *client, struct call *call, const struct call_kind *kind,
                enum client_verb verb, uint32_t deadline_ms, void *context, struct kho_now now,
                kho_call_id *ret_call)
{
    int rc = call_begin(client, call, kind, verb, deadline_ms, context, now);
    if (rc != 0)
        call_free(client, call);
    else if (ret_call != NULL)
        *ret_call = call->done.call;
    return rc;
}

void call_free(struct client *client, struct call *call)
{
    client_release(client, call);
}

void call_unregister(struct client *client, struct call *call)
{
    struct call_table *table = &client->call_table;
    KHO_ASSERT(table->slots[call->slot] == call);
    call_timer_set(client, call, CLIENT_NEVER);
    table->slots[call->slot] = NULL;
    table->free_slots[table->free_count++] = call->slot;
}

void call_end(struct client *client, struct call *call, int status)
{
    KHO_ASSERT(!call->ended);
    KHO_ASSERT(call->kind != NULL);
    call->ended = true;
    /* To the application, KHO_EBUSY means that the client's own buffer is full. That error is only
     * returned at submission. A call that ends with KHO_EBUSY got it from a node, so it is reported
     * as KHO_ENODEBUSY. */
    call->done.status = status == KHO_EBUSY ? KHO_ENODEBUSY : status;
    call->done.last = true;
    call_timer_set(client, call, CLIENT_NEVER);
    queue_remove(&call->link);
    client->newest_map_calls -= call_wants_newest(call->kind);
    queue_push(&client->ended, &call->link);
}

struct client_done *call_undelivered(struct client *client, kho_call_id id)
{
    struct call *call = call_find(client, id);
    return call != NULL && call->ended && !queue_empty(&call->link) ? &call->done : NULL;
}

void call_cancel(struct client *client, kho_call_id id, struct kho_now now)
{
    struct call *call = call_find(client, id);
    if (call != NULL && !call->ended)
        call->kind->cancel(client, call, now);
}

void calls_abandon(struct client *client)
{
    struct call_table *table = &client->call_table;
    for (uint32_t slot = 0; slot < table->capacity; slot++) {
        if (table->slots[slot] == NULL)
            continue;
        call_timer_set(client, table->slots[slot], CLIENT_NEVER);
        table->serials[slot]++;
    }
}

/* --- Progress --------------------------------------------------------------------------------- */

static const struct call_kind progress_kind = {.release = call_free};

void call_progress(struct client *client, struct call *call)
{
    struct call *progress = (struct call *)client_allocate_zeroed(client, sizeof *progress);
    if (progress == NULL)
        return;
    progress->kind = &progress_kind;
    progress->ended = true;
    progress->outlives_result = true; /* a progress report has no entry in the table */
    progress->done = call->done;
    progress->done.last = false;
    queue_push(&client->ended, &progress->link);
}

/* --- Timers, ordered by time and then by call id ---------------------------------------------- */

static bool timer_before(const struct call *a, const struct call *b)
{
    if (a->timer_ns != b->timer_ns)
        return a->timer_ns < b->timer_ns;
    return a->done.call < b->done.call;
}

static void timer_put(struct call_timers *timers, uint32_t at, struct call *call)
{
    timers->heap[at] = call;
    call->timer_index = at;
}

static void timer_up(struct call_timers *timers, uint32_t at, struct call *call)
{
    while (at > 0 && timer_before(call, timers->heap[(at - 1) / 2])) {
        timer_put(timers, at, timers->heap[(at - 1) / 2]);
        at = (at - 1) / 2;
    }
    timer_put(timers, at, call);
}

static void timer_down(struct call_timers *timers, uint32_t at, struct call *call)
{
    for (;;) {
        uint32_t child = at * 2 + 1;
        if (child + 1 < timers->count && timer_before(timers->heap[child + 1], timers->heap[child]))
            child++;
        if (child >= timers->count || !timer_before(timers->heap[child], call))
            break;
        timer_put(timers, at, timers->heap[child]);
        at = child;
    }
    timer_put(timers, at, call);
}

static void timer_clear(struct call_timers *timers, struct call *call)
{
    uint32_t at = call->timer_index;
    if (at == UINT32_MAX) {
        queue_remove(&call->timer_link);
        return;
    }
    struct call *last = timers->heap[--timers->count];
    call->timer_index = UINT32_MAX;
    if (last != call) {
        timer_up(timers, at, last);
        timer_down(timers, last->timer_index, last);
    }
}

void call_timer_set(struct client *client, struct call *call, uint64_t mono_ns)
{
    struct call_timers *timers = &client->timers;
    if (mono_ns == call->timer_ns)
        return;

    if (call->timer_ns != CLIENT_NEVER)
        timer_clear(timers, call);
    call->timer_ns = mono_ns;
    if (mono_ns == CLIENT_NEVER)
        return;

    /* Most timers are set in the order in which they expire. Those go to the end of a list, which
     * is cheaper than the heap. */
    struct call *last = KHO_CONTAINER_OF(timers->sorted.prev, struct call, timer_link);
    if (queue_empty(&timers->sorted) || !timer_before(call, last)) {
        queue_push(&timers->sorted, &call->timer_link);
        return;
    }
    KHO_ASSERT(timers->count < timers->capacity);
    timer_up(timers, timers->count++, call);
}

static struct call *timers_first(const struct call_timers *timers)
{
    struct call *heaped = timers->count > 0 ? timers->heap[0] : NULL;
    if (queue_empty(&timers->sorted))
        return heaped;
    struct call *first = KHO_CONTAINER_OF(timers->sorted.next, struct call, timer_link);
    return heaped != NULL && timer_before(heaped, first) ? heaped : first;
}

/* Returns true if the time that a call needs depends on how much data it transfers. */
static bool call_transfers_data(const struct call *call)
{
    enum client_verb verb = call->done.verb;
    return !call->ended && (verb <= CLIENT_FLUSH || verb == CLIENT_AUDIT);
}

void call_timers_run(struct client *client, struct kho_now now)
{
    struct call *call;
    while ((call = timers_first(&client->timers)) != NULL && call->timer_ns <= now.mono_ns) {
        call_timer_set(client, call, CLIENT_NEVER);
        if (call_transfers_data(call))
            call->deadline_ns =
                bulk_call_deadline(&client->bulk, call->started_ns, call->deadline_ns);
        call->kind->timer(client, call, now);
    }
}

uint64_t call_timers_next(const struct client *client)
{
    const struct call *first = timers_first(&client->timers);
    return first == NULL ? CLIENT_NEVER : first->timer_ns;
}
