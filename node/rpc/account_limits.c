/* account_limits.c: owns the table of accounts, and does the arithmetic of their token buckets.
 *
 * The table has one entry more than the shard has connections, so a new principal always gets one.
 * Once it is full, the new principal replaces the least recently used one that is not connected.
 * Nothing can fail after the table is allocated. */
#include "node/rpc/account_limits.h"

#include <internal/base/mutation.h>
#include <internal/base/quantities.h>
#include <internal/proto/wire.h>

#include <errno.h>

enum { PAGES_PER_SECOND = 2 }; /* the pages that each connection gets under a rate limit */
enum { REFUSALS_PER_OPERATION = 8 };

int accounts_init(struct accounts *accounts, struct shard_env *env, uint32_t connections_max,
                  uint32_t shard_count)
{
    *accounts = (struct accounts){
        .capacity = connections_max + 1, .shard_count = shard_count, .resume_ns = UINT64_MAX};
    accounts->table = env_allocate(env, sizeof *accounts->table * accounts->capacity, 0);
    return accounts->table != NULL ? 0 : -ENOMEM;
}

void accounts_fini(struct accounts *accounts, struct shard_env *env)
{
    env_release(env, accounts->table, sizeof *accounts->table * accounts->capacity);
    accounts->table = NULL;
}

/* --- Limits ----------------------------------------------------------------------------------- */

/* Sets a bucket's rate. A new rate also refills the bucket, so an admin can end a long pause. */
static void bucket_set_rate(struct token_bucket *bucket, uint64_t rate)
{
    if (bucket->rate != rate)
        *bucket = (struct token_bucket){.rate = rate};
}

static struct kho_limit limit_of(const struct map *map, const struct principal *principal)
{
    if (map == NULL || principal->role != KHO_ROLE_SERVICE)
        return (struct kho_limit){0};

    MAP_FOREACH_CANDIDATE (i, map, MAP_LIMITS_BY_SERVICE, map_name_hash(principal->name, 0)) {
        struct kho_limit limit;
        map_limit(&map->security, i, &limit);
        if (strcmp(limit.service, principal->name) == 0)
            return limit;
    }
    return (struct kho_limit){0};
}

static void account_set_limit(struct account *account, const struct map *map)
{
    struct kho_limit limit = limit_of(map, &account->principal);

    /* Whether the service exceeds a new limit remains to be seen. */
    if (account->operations.rate != limit.operations || account->bytes.rate != limit.bytes) {
        account->load.paused_until_ns = 0;
        account->load.limit = (struct overload_history){0};
    }

    bucket_set_rate(&account->operations, limit.operations);
    bucket_set_rate(&account->bytes, limit.bytes);
    account->limited = (limit.operations != 0 || limit.bytes != 0) && !KHO_MUTATION(limit_ignored);
}

void accounts_set_limits(struct accounts *accounts, const struct map *map)
{
    for (uint32_t i = 0; i < accounts->count; i++)
        account_set_limit(&accounts->table[i], map);
}

static uint64_t bucket_cost_ns(const struct token_bucket *bucket, uint64_t tokens)
{
    return bucket->rate != 0 ? tokens * SECOND_NS / bucket->rate : 0;
}

static void bucket_take(struct token_bucket *bucket, uint64_t tokens, uint64_t now_ns)
{
    if (bucket->rate == 0)
        return;
    KHO_ASSERT(tokens <= UINT32_MAX);
    uint64_t full_ns = now_ns - kho_min(now_ns, SECOND_NS);
    bucket->empty_ns = kho_max(bucket->empty_ns, full_ns) + bucket_cost_ns(bucket, tokens);
}

void account_charge_limited(const struct accounts *accounts, struct account *account,
                            uint64_t operations, uint64_t bytes, uint64_t now_ns)
{
    bucket_take(&account->operations, operations * accounts->shard_count, now_ns);
    bucket_take(&account->bytes, bytes * accounts->shard_count, now_ns);
}

void account_discount_refusal(const struct accounts *accounts, struct account *account)
{
    struct token_bucket *bucket = &account->operations;
    uint64_t cost_ns = bucket_cost_ns(bucket, accounts->shard_count);
    if (!KHO_MUTATION(refusals_take_limit))
        bucket->empty_ns -= kho_min(bucket->empty_ns, cost_ns - cost_ns / REFUSALS_PER_OPERATION);
}

uint64_t account_cost_ns(const struct accounts *accounts, const struct account *account,
                         uint64_t operations, uint64_t bytes)
{
    return kho_max(bucket_cost_ns(&account->operations, operations * accounts->shard_count),
                   bucket_cost_ns(&account->bytes, bytes * accounts->shard_count));
}

uint32_t account_page_tokens(const struct accounts *accounts, const struct account *account,
                             const struct token_bucket *bucket, uint32_t most)
{
    if (bucket->rate == 0)
        return most;

    /* The waiting connections share the tokens, so that a round of turns takes no longer if there
     * are many. */
    uint64_t sharers = KHO_MUTATION(pages_not_shared) ? 1 : 1 + account->waiters;
    uint64_t tokens = bucket->rate / accounts->shard_count / PAGES_PER_SECOND / sharers;
    return (uint32_t)kho_min(1 + tokens, most);
}

uint32_t account_page_entries(const struct accounts *accounts, const struct account *account,
                              uint32_t wanted)
{
    uint32_t bytes = account_page_tokens(accounts, account, &account->bytes, UINT32_MAX);
    uint32_t most = (uint32_t)kho_min(1 + bytes / WIRE_LIST_ENTRY, KHO_FRAME_ENTRIES_MAX);
    return account_page_tokens(accounts, account, &account->operations,
                               wanted != 0 && wanted < most ? wanted : most);
}

bool account_throttled(struct accounts *accounts, struct account *account, uint64_t now_ns)
{
    uint64_t until_ns = kho_max(account->operations.empty_ns, account->bytes.empty_ns);
    if (until_ns <= now_ns)
        return false;

    /* Many requests can meet the same pause, so count only the part that is new. */
    uint64_t counted_ns = kho_max(now_ns, kho_min(account->throttled_until_ns, until_ns));
    account->throttled_ns += until_ns - counted_ns;
    accounts->throttled_ns += until_ns - counted_ns;
    account->throttled_until_ns = until_ns;
    accounts->resume_ns = kho_min(accounts->resume_ns, until_ns);
    return true;
}

/* --- The table -------------------------------------------------------------------------------- */

static struct account *accounts_find(const struct accounts *accounts,
                                     const struct principal *principal)
{
    for (struct account *a = accounts->table; a < accounts->table + accounts->count; a++)
        if (a->principal.role == principal->role && strcmp(a->principal.name, principal->name) == 0)
            return a;
    return NULL;
}

static struct account *accounts_add(struct accounts *accounts)
{
    struct account *oldest = NULL;
    if (accounts->count < accounts->capacity)
        return &accounts->table[accounts->count++];
    for (struct account *a = accounts->table; a < accounts->table + accounts->count; a++)
        if (a->references == 0 && (oldest == NULL || a->used_ns < oldest->used_ns))
            oldest = a;
    KHO_ASSERT(oldest != NULL);
    return oldest;
}

struct account *accounts_get(struct accounts *accounts, const struct principal *principal,
                             const struct map *map, uint64_t now_ns)
{
    struct account *account = accounts_find(accounts, principal);
    if (account == NULL)
        *(account = accounts_add(accounts)) = (struct account){0};
    if (KHO_MUTATION(limit_refilled))
        account->operations.empty_ns = account->bytes.empty_ns = 0;
    account->principal = *principal;
    account->used_ns = now_ns;
    account_set_limit(account, map);
    return account;
}
