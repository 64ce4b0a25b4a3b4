/* key_queue.c: allows one write per key at a time.
 *
 * One client's writes to a key are sent in order of submission, with rising counters, so a write
 * starts only when its predecessor has ended. It inherits the predecessor's version as a lower
 * bound, because its own promises may not see a write that ended in doubt. A chained hash table
 * holds the front of each queue. If there is no memory to grow the table, it only gets slower.
 *
 * If several puts wait when their turn comes, they form a run, whose last put gets the front
 * (run.h).
 *
 * A read joins the queue only if it needs a ballot. It waits only for the key op at the front. When
 * that ends, a version is usually chosen, so all waiting reads restart together. A read hands the
 * front to a write if one waits. Otherwise, reads that cannot complete their rewrites would keep
 * passing it to each other. */
#include "client/lib/kv/state/key_queue.h"

#include "client/lib/kv/state/run.h"

static uint32_t key_queue_bucket(const struct client *client, const struct key_op *key_op)
{
    return (uint32_t)(key_op->hash.high & (client->key_queues.bucket_count - 1));
}

static void bucket_insert(struct key_op **link, struct key_op *key_op)
{
    key_op->bucket_link = link;
    key_op->bucket_next = *link;
    if (*link != NULL)
        (*link)->bucket_link = &key_op->bucket_next;
    *link = key_op;
}

/* Unlinks the key op. It does not read the bucket or its neighbours, to avoid CPU cache misses. */
static void bucket_remove(struct key_op *key_op)
{
    *key_op->bucket_link = key_op->bucket_next;
    if (key_op->bucket_next != NULL)
        key_op->bucket_next->bucket_link = key_op->bucket_link;
    key_op->bucket_link = NULL;
}

int key_queue_reserve(struct client *client, uint32_t more)
{
    struct key_queue_table *table = &client->key_queues;
    /* Keep most chains empty, because each key op in a chain costs a CPU cache miss. */
    uint64_t wanted = ((uint64_t)table->count + more) * 4;
    if (table->bucket_count >= wanted && table->bucket_count > 0)
        return 0;

    uint64_t buckets = table->bucket_count == 0 ? 256 : table->bucket_count;
    while (buckets < wanted)
        buckets *= 2;

    /* A table that cannot grow still works, with longer chains. */
    struct key_op **fresh =
        (struct key_op **)client_allocate_zeroed(client, (size_t)buckets * sizeof(struct key_op *));
    if (fresh == NULL)
        return table->bucket_count > 0 ? 0 : -ENOMEM;

    KHO_ASSERT((buckets & (buckets - 1)) == 0);
    struct key_op **old = table->buckets;
    uint32_t old_count = table->bucket_count;
    table->buckets = fresh;
    table->bucket_count = (uint32_t)buckets;

    for (uint32_t i = 0; i < old_count; i++) {
        for (struct key_op *key_op = old[i], *next; key_op != NULL; key_op = next) {
            next = key_op->bucket_next;
            bucket_insert(&fresh[key_queue_bucket(client, key_op)], key_op);
        }
    }
    client_release(client, old);
    return 0;
}

static bool key_queue_same_key(const struct key_op *a, const struct key_op *b)
{
    return a->hash.high == b->hash.high && a->hash.low == b->hash.low &&
           a->call->collection == b->call->collection;
}

void key_queue_prefetch(const struct client *client, const struct key_op *key_op)
{
    kho_prefetch_write(&client->key_queues.buckets[key_queue_bucket(client, key_op)]);
}

void key_queue_prefetch_chain(const struct client *client, const struct key_op *key_op)
{
    const struct key_op *head = client->key_queues.buckets[key_queue_bucket(client, key_op)];
    kho_prefetch_write(head != NULL ? head : key_op);
}

void key_queue_prefetch_leave(const struct key_op *key_op)
{
    kho_prefetch_write(key_op->bucket_link);
    kho_prefetch_write(key_op->bucket_next);
}

/* Returns the front of the key's queue. If there is none, the key op becomes the front. */
static struct key_op *key_queue_front(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(client->key_queues.bucket_count > 0);
    struct key_op **bucket = &client->key_queues.buckets[key_queue_bucket(client, key_op)];
    if (KHO_MUTATION(order_swapped))
        return key_op;
    for (struct key_op *head = *bucket; head != NULL; head = head->bucket_next)
        if (key_queue_same_key(head, key_op))
            return head;
    bucket_insert(bucket, key_op);
    client->key_queues.count++;
    return key_op;
}

bool key_queue_join(struct client *client, struct key_op *key_op)
{
    struct key_op *front = key_queue_front(client, key_op);
    if (front != key_op)
        queue_push(&front->waiters, &key_op->link);
    return front == key_op;
}

bool key_queue_join_read(struct client *client, struct key_op *key_op)
{
    struct key_op *front = key_op->bucket_link != NULL ? key_op : key_queue_front(client, key_op);
    if (front != key_op)
        queue_push_front(&front->waiters, &key_op->link);
    return front == key_op;
}

/* Returns the oldest write that waits for `front`, or NULL. */
static struct key_op *key_queue_next_write(struct key_op *front)
{
    QUEUE_FOREACH (link, &front->waiters) {
        struct key_op *next = KHO_CONTAINER_OF(link, struct key_op, link);
        if (kv_call_is_write(next->call))
            return next;
    }
    return NULL;
}

/* Chooses the successor of `front` among its waiters, of which there must be one. */
static struct key_op *key_queue_next(struct client *client, struct key_op *front)
{
    struct key_op *next = KHO_CONTAINER_OF(front->waiters.next, struct key_op, link);
    struct key_op *write = key_queue_next_write(front);
    if (write == NULL)
        return next;

    /* A write passes its version on, so that the next write's ballot is higher. After a read, a
     * write goes first, so that reads cannot starve it. */
    if (kv_call_is_write(front->call))
        write->highest_version = version_max(
            write->highest_version, version_max(front->highest_version, front->record.version));
    else
        next = write;
    write->key_is_late |= front->key_is_late;
    write->run_puts_max = front->run_puts_max;

    return next == write ? run_form(client, &front->waiters, write) : next;
}

void key_queue_leave(struct client *client, struct key_op *key_op)
{
    struct key_op **at = key_op->bucket_link;
    if (at == NULL)
        return;

    bucket_remove(key_op);
    struct key_op *next = key_op->run != NULL ? run_hand_over(key_op) : NULL;
    if (next == NULL && queue_empty(&key_op->waiters)) {
        client->key_queues.count--;
        return;
    }
    if (next == NULL)
        next = key_queue_next(client, key_op);

    /* The successor takes this key op's place in the hash chain, and inherits the other waiters. */
    queue_remove(&next->link);
    bucket_insert(at, next);
    queue_append_all(&next->waiters, &key_op->waiters);
    queue_push(&client->ready_key_ops, &next->link);

    /* The reads that are next in line start again too, because they may no longer need a ballot. */
    while (!queue_empty(&next->waiters) &&
           !kv_call_is_write(KHO_CONTAINER_OF(next->waiters.next, struct key_op, link)->call))
        queue_push(&client->ready_key_ops, queue_pop(&next->waiters));
}

void key_queue_leave_run(struct client *client, struct key_op *last)
{
    KHO_ASSERT(last->bucket_link != NULL && !key_op_in_doubt(last));
    run_drop_ended(last->run);
    if (run_superseded(last) == 0) {
        queue_push(&client->ready_key_ops, &last->link);
        return;
    }
    key_queue_leave(client, last);
    queue_push_front(&key_queue_front(client, last)->waiters, &last->link);
}
