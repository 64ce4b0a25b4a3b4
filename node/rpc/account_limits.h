/* account_limits.h: what each principal uses of a shard: its connections, its denials and its rate
 * limit.
 *
 * All connections with the same role and name share one account, whatever their certificates are.
 * All plaintext connections share the account with the role KHO_ROLE_NONE. An account outlives its
 * connections, so a service cannot escape its limit by reconnecting. */
#ifndef KHO_NODE_RPC_ACCOUNT_LIMITS_H
#define KHO_NODE_RPC_ACCOUNT_LIMITS_H

#include "node/base/env.h"

#include <internal/proto/map.h>

/* Making or checking a signature is charged as this many operations. */
enum { ACCOUNT_SIGNATURE_OPERATIONS = 100 };

/* A token bucket with a capacity of one second's tokens. Work is charged after it is done, so the
 * bucket can be in debt. Its level is derived from `empty_ns`, so no timer has to refill it. */
struct token_bucket {
    uint64_t rate;     /* tokens per second for the whole node, or 0 for no limit */
    uint64_t empty_ns; /* when the bucket has exactly 0 tokens; until then it is in debt */
};

/* What waits for a disk's reads (shedding.c), such as the READ requests of a principal's gets. */
struct disk_queue {
    uint32_t requests, awaited_reads;
    uint64_t long_since_ns;       /* since when there have been enough of them to be a queue */
    uint64_t overloaded_until_ns; /* until then, even a burst may not exceed the limit */
    uint64_t period;              /* the number of the period in which `reads` counts */
    uint32_t reads, reads_before; /* the completed reads of that period, and of the one before */
};

/* In which of the last seconds a resource was overloaded (overload.c). */
struct overload_history {
    uint64_t seconds;   /* a bit for each; the lowest is for the latest complete one */
    uint32_t lasting_s; /* for how long the overload has lasted, or 0 unless it is reported */
};

/* The part of a principal's load that does not come from kho's tools (overload.c). */
struct service_load {
    uint64_t cpu_work, disk_work; /* recent amounts, in which older work counts less */
    uint64_t paused_until_ns;     /* the end of the latest wait for the rate limit */
    struct overload_history limit;
};

/* What the connections of a tenant share (fair_queue.h). */
enum conn_share {
    SHARE_OF_RATE, /* the rate limit, in nanoseconds of its tokens */
    SHARE_OF_DISK, /* the disk's writes, in bytes */
    CONN_SHARES
};

/* A *tenant* is either the services or the tools (overload.h) of one principal. Tenants share a
 * busy shard equally, so a bulk job cannot starve its own service, even without certificates. */
struct tenant {
    uint64_t write_bytes;         /* its writes that wait for a commit (write_queue.h) */
    uint32_t write_waiters;       /* its connections that wait for a turn at that queue */
    uint32_t record_bytes;        /* the mean size of the records in its latest write */
    uint64_t promised_until_ns;   /* when the disk will have written the puts that it has begun */
    uint64_t sheds_until_ns;      /* until then, its puts are shed instead of waiting for turns */
    uint64_t long_wait_ns;        /* when it was last seen to wait long for the CPU (crowding.h) */
    uint64_t shares_until_ns;     /* until then, it shares its rate limit by cost (fair_queue.h) */
    uint64_t shares[CONN_SHARES]; /* those of its latest connection that had to wait */
    struct disk_queue reads;      /* counts all of its reads in flight, instead of requests */
    /* Scratch space for fair_queue_sort(). The queues are valid only while `has_line` is set. */
    struct queue line, link;
    bool has_line;
};

struct account {
    /* The account's owner. The fingerprint and validity come from one of its certificates. */
    struct principal principal;
    uint32_t references;  /* the connections that point to it, including refused ones */
    uint32_t connections; /* of those, the ones that were neither refused nor evicted */
    bool limited;         /* at least one of the token buckets has a rate limit */
    uint64_t used_ns;     /* when the principal last connected or was denied access */
    uint64_t denials, denied_ns;
    uint64_t denials_audited; /* the denials that the audit log has recorded or summarised */
    uint64_t next_log_ns;     /* when its next denial may be logged */
    struct token_bucket operations, bytes;
    uint64_t throttled_ns, throttled_until_ns; /* total time paused; when the last pause ends */
    uint32_t waiters;      /* the connections whose next frame waits for the rate limit */
    uint64_t queued_ns[2]; /* the sum of their `queued_ns`, indexed by `queued_put` */
    struct disk_queue disk_queue;
    struct tenant tenants[2]; /* indexed by conn.is_tool */
    struct service_load load;
    uint64_t shed, next_shed_log_ns; /* its shed requests; when they may next be logged */
    uint64_t audit_bytes;            /* the bytes of audit log it uses (auditing.c) */
    bool collecting;                 /* it has an AUDIT request in flight */
    uint64_t memory_bytes;           /* scratch space for admission_reclaim_memory() */
    /* Scratch space for handle_principals(): the oldest release among its connections. */
    uint32_t release;
};

struct accounts {
    struct account *table;
    uint32_t count, capacity;
    uint32_t shard_count; /* the shards among which a limit is divided */
    uint64_t throttled_ns;
    /* The earliest time at which a throttled account may continue, or UINT64_MAX. The server resets
     * it in each step, before it retries the paused work. */
    uint64_t resume_ns;
};

/* Allocates the table of accounts. Returns 0 or -ENOMEM. */
int accounts_init(struct accounts *accounts, struct shard_env *env, uint32_t connections_max,
                  uint32_t shard_count);
void accounts_fini(struct accounts *accounts, struct shard_env *env);
/* Returns the principal's account, and creates it if necessary. `map` may be NULL. */
struct account *accounts_get(struct accounts *accounts, const struct principal *principal,
                             const struct map *map, uint64_t now_ns);
/* Applies the limits of a new map. */
void accounts_set_limits(struct accounts *accounts, const struct map *map);

void account_charge_limited(const struct accounts *accounts, struct account *account,
                            uint64_t operations, uint64_t bytes, uint64_t now_ns);
/* Takes tokens from the account's buckets, if it has a limit. */
static inline void account_charge(const struct accounts *accounts, struct account *account,
                                  uint64_t operations, uint64_t bytes, uint64_t now_ns)
{
    if (account->limited)
        account_charge_limited(accounts, account, operations, bytes, now_ns);
}
/* Returns most of one operation to the account, for a ballot that must wait for another writer.
 * Such refusals could otherwise take the whole limit of a service with a busy key (R18). */
void account_discount_refusal(const struct accounts *accounts, struct account *account);
/* Returns how long the account's buckets need to earn the tokens for this work. */
uint64_t account_cost_ns(const struct accounts *accounts, const struct account *account,
                         uint64_t operations, uint64_t bytes);
/* Returns how long the account's buckets need to get out of debt. */
static inline uint64_t account_debt_ns(const struct account *account, uint64_t now_ns)
{
    return kho_max(kho_max(account->operations.empty_ns, account->bytes.empty_ns), now_ns) - now_ns;
}
/* Returns how many tokens a page of a listing may take from one of the account's buckets: 1 to
 * `most`. With larger pages, the connections would wait for their turns until they time out. */
uint32_t account_page_tokens(const struct accounts *accounts, const struct account *account,
                             const struct token_bucket *bucket, uint32_t most);
/* Returns the limit on the entries of a page, if the client has asked for `wanted` (0 for any). */
uint32_t account_page_entries(const struct accounts *accounts, const struct account *account,
                              uint32_t wanted);
/* Returns true if the account is in debt, so that its work must pause. It then adds the pause to
 * the statistics, and lowers accounts->resume_ns to the end of the pause if that is earlier. */
bool account_throttled(struct accounts *accounts, struct account *account, uint64_t now_ns);

#endif
