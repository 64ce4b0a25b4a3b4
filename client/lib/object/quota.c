/* quota.c: see quota.h.
 *
 * A measurement queries every shard, so the threads of a process share it. One thread renews it,
 * and the others use the old one meanwhile. */
#include "client/lib/object/quota.h"

#include <pthread.h>

#include <internal/base/clock.h>

enum {
    USAGES_MAX = 64,
    RENEW_MS = 1000,
    RENEW_FULL_MS = 100, /* for a full quota, so that freed space is soon usable */
    MEASURE_DEADLINE_MS = 2000,
    SLOW_MS = 1000,
    SLOW_PAUSE_MS = 15000
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct usage {
    uint64_t dataset;
    uint32_t collection;
    uint64_t renew_from_ms; /* when the period until the next measurement begins */
    uint64_t bytes;         /* its result, and what was admitted since it began */
} usages[USAGES_MAX];

/* A child of fork() may inherit the lock from a thread that it does not have. */
static void lock_reset(void)
{
    pthread_mutex_init(&lock, NULL);
}

__attribute__((constructor)) static void lock_reset_in_children(void)
{
    pthread_atfork(NULL, NULL, lock_reset);
}

/* Returns the collection's entry. A new one replaces the entry with the earliest
 * `renew_from_ms`. */
static struct usage *usage_find(const struct object_store *store)
{
    struct usage *oldest = usages;
    for (struct usage *usage = usages; usage < usages + USAGES_MAX; usage++) {
        if (usage->dataset == store->dataset && usage->collection == store->id)
            return usage;
        if (usage->renew_from_ms < oldest->renew_from_ms)
            oldest = usage;
    }
    *oldest = (struct usage){.dataset = store->dataset, .collection = store->id};
    return oldest;
}

/* Measures the collection, and releases the lock meanwhile. Returns the entry, which may move. It
 * works on a copy of the store, so that a failure leaves the caller's error detail alone. */
static struct usage *usage_renew(const struct object_store *store, struct usage *usage)
{
    const struct kho_request request = {.operation = KHO_OP_USAGE,
                                        .deadline_ms = MEASURE_DEADLINE_MS};
    struct object_store copy = *store;
    struct kho_completion measured;
    uint64_t before = usage->bytes, begun_ms = clock_ms();

    /* Postpone the next measurement first, so that other threads do not start one too. */
    usage->renew_from_ms = begun_ms + MEASURE_DEADLINE_MS;
    pthread_mutex_unlock(&lock);
    int status = object_call(&copy, request, &measured);
    pthread_mutex_lock(&lock);
    usage = usage_find(store);

    /* A node that hangs makes each measurement last until its deadline, so those must be rare. */
    usage->renew_from_ms = clock_ms() + (clock_ms() - begun_ms > SLOW_MS ? SLOW_PAUSE_MS : 0);

    /* Replace only the bytes from before the measurement. It may have missed those that were
     * admitted while it ran. A failed measurement counts as 0, which leaves the nodes' limits. */
    usage->bytes -= kho_min(before, usage->bytes);
    usage->bytes += status == 0 ? measured.counters[0].value : 0;
    kho_completions_release(&measured, 1);
    return usage;
}

static bool usage_is_old(const struct object_store *store, const struct usage *usage)
{
    uint64_t period_ms = usage->bytes < store->quota_bytes ? RENEW_MS : RENEW_FULL_MS;
    return clock_ms() >= usage->renew_from_ms + period_ms;
}

bool quota_would_measure(const struct object_store *store)
{
    if (store->quota_bytes == 0)
        return false;
    pthread_mutex_lock(&lock);
    bool is_old = usage_is_old(store, usage_find(store));
    pthread_mutex_unlock(&lock);
    return is_old;
}

int quota_admit(const struct object_store *store, uint64_t bytes)
{
    if (store->quota_bytes == 0)
        return 0;
    pthread_mutex_lock(&lock);
    struct usage *usage = usage_find(store);
    if (usage_is_old(store, usage))
        usage = usage_renew(store, usage);
    bool admitted = usage->bytes < store->quota_bytes;
    usage->bytes += admitted ? bytes : 0;
    pthread_mutex_unlock(&lock);
    return admitted ? 0 : KHO_EQUOTA;
}
