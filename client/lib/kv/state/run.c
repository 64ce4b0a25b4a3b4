/* run.c: keeps the list of a run's puts (run.h). key_queue.c forms and hands over runs, and
 * key_op.c proposes and ends them. Without memory for a run, its puts are written one by one. */
#include "client/lib/kv/state/run.h"

#include <internal/proto/superseded.h>

#include "client/lib/kv/state/flush.h"

/* Any put of a run may become its last, whose record must share a frame with all the labels. */
enum { RUN_VALUE_MAX = KHO_FRAME_MAX / 2, RUN_LABEL_BYTES_MAX = UINT16_MAX };

static_assert(SUPERSEDED_MAX <= UINT8_MAX, "a key op has one byte for its place in a run");

static struct key_op *key_op_at(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct key_op, link);
}

/* A ledger's entry may be applied twice, and the records of an object refer to each other. */
static bool run_may_include(const struct key_op *key_op)
{
    const struct kv_call *call = key_op->call;
    if (call->verb != CLIENT_PUT || call->internal_end != NULL)
        return false;
    if (call->in_ledger || call->in_objects)
        return false;
    if (key_op_is_conditional(key_op) && !KHO_MUTATION(run_ignores_condition))
        return false;
    return !key_op_in_doubt(key_op) && key_op->run == NULL &&
           key_op->record.stored_len <= RUN_VALUE_MAX;
}

static bool run_may_continue(const struct client *client, const struct key_op *last,
                             const struct key_op *next)
{
    /* A put ends the puts that it supersedes, which a loop over the calls must have passed. */
    uint64_t serial = last->call->serial, next_serial = next->call->serial;
    if (next_serial < serial)
        return false;

    /* Only the last put's call lasts until all replicas have the record. */
    if (flush_separates(client, serial, next_serial) && !KHO_MUTATION(run_passes_flush))
        return false;
    return run_may_include(next);
}

/* Makes a put the last one of the run. `earlier` has had the key's turn before it. */
static void run_set_last(struct run *run, struct key_op *last, const struct key_op *earlier)
{
    run->last = last;
    last->run = run;
    last->superseded = false;
    last->run_puts_max = earlier->run_puts_max;
    last->key_is_late |= earlier->key_is_late;
    last->highest_version = version_max(earlier->highest_version, earlier->record.version);
    last->call->run_bytes += sizeof *run + run->count * sizeof run->puts[0];
}

struct key_op *run_form(struct client *client, struct queue *waiters, struct key_op *first)
{
    struct key_op *last = first;
    uint32_t count = 0;
    if (!run_may_include(first))
        return first;

    uint32_t count_max = first->run_puts_max != 0 ? first->run_puts_max - 1U : SUPERSEDED_MAX;
    uint32_t label_bytes = label_size(&first->call->label);
    KHO_ASSERT(count_max <= SUPERSEDED_MAX);
    for (; count < count_max && last->link.next != waiters; count++) {
        struct key_op *next = key_op_at(last->link.next);
        label_bytes += label_size(&next->call->label);
        if (label_bytes > RUN_LABEL_BYTES_MAX || !run_may_continue(client, last, next))
            break;
        last = next;
    }

    struct run *run =
        count > 0 ? client_allocate(client, sizeof *run + count * sizeof run->puts[0]) : NULL;
    if (run == NULL)
        return first;
    *run = (struct run){.count = count, .spans_calls = first->call != last->call};

    struct queue *link = &first->link;
    for (uint32_t i = 0; i < count; i++) {
        struct key_op *put = key_op_at(link);
        link = link->next;
        /* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): `last` comes before the head. */
        queue_remove(&put->link);
        run->puts[i] = (struct run_put){put, put->call->label};
        put->run = run;
        put->run_index = (uint8_t)i;
        put->superseded = true;
    }

    run_set_last(run, last, first);
    return last;
}

void run_leave(struct key_op *put)
{
    KHO_ASSERT(put->superseded && put->run->puts[put->run_index].key_op == put);
    put->run->puts[put->run_index].key_op = NULL;
    if (KHO_MUTATION(run_forgets_put_in_doubt) && key_op_in_doubt(put))
        run_drop_ended(put->run);
    put->run = NULL;
    put->superseded = false;
}

struct key_op *run_hand_over(struct key_op *last)
{
    struct run *run = last->run;
    uint32_t count = run_superseded(last);
    while (count > 0 && run->puts[count - 1].key_op == NULL)
        count--;
    if (count == 0)
        return NULL;

    KHO_ASSERT(run->last == last && last->replica_count == 0);
    struct key_op *next = run->puts[count - 1].key_op;
    run->count = count - 1;
    last->run = NULL;
    run_set_last(run, next, last);

    /* The proposal was that of all the run's puts, so another one could apply them twice. */
    if (!KHO_MUTATION(run_heir_has_no_doubt))
        next->doubt = last->doubt;
    return next;
}

void run_drop_ended(struct run *run)
{
    uint32_t count = 0;
    run->label_bytes = 0;
    for (uint32_t i = 0; i < run->count; i++) {
        struct key_op *put = run->puts[i].key_op;
        if (put == NULL)
            continue;
        run->label_bytes += label_size(&run->puts[i].label);
        put->run_index = (uint8_t)count;
        run->puts[count++] = run->puts[i];
    }
    run->count = count;
}
