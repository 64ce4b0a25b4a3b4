/* overload.c: owns the tally of the current second, and the histories of the earlier ones
 * (overload.h). No timer drives it, so one call may have to judge many seconds.
 *
 * Nothing here can fail. */
#include "node/rpc/overload.h"

#include <internal/base/mutation.h>
#include <internal/base/quantities.h>
#include <internal/base/queue_times.h>

/* The rest of a longer step is a pause of the process or of its machine. */
static const uint64_t STEP_MAX_NS = 5 * SECOND_NS;

enum {
    WINDOW_S = 60,
    OVERLOADED_S = 45,
    CALM_S = 10,
    LONG_DISK_WAITS_MIN = 10, /* a few slow writes per second are a slow disk, and not a queue */
    WORK_DECAY = 16           /* an account's recent work loses this part of itself per second */
};

/* --- Measuring -------------------------------------------------------------------------------- */

void overload_note_first_round(const struct conn *conn)
{
    server_of(conn)->overload.tally.first_rounds += !conn->is_tool;
}

void overload_note_shed(const struct conn *conn, enum kho_resource resource)
{
    server_of(conn)->overload.tally.shed[resource] += !conn->is_tool;
}

void overload_note_disk(const struct conn *conn, uint32_t records, uint64_t bytes,
                        uint64_t since_ns)
{
    struct overload_tally *tally = &server_of(conn)->overload.tally;
    if (conn->is_tool)
        return;

    uint64_t work = conn_work(records, bytes);
    tally->disk_work += work;
    conn->account->load.disk_work += work;

    tally->disk_waits += records;
    if (conn->shared->now.mono_ns - since_ns >= KHO_SHORT_QUEUE_NS)
        tally->long_disk_waits += records;
}

void overload_note_cpu(struct server *server, uint64_t step_ns)
{
    if (step_ns >= KHO_CPU_WAIT_NS)
        server->overload.tally.backlog_ns += kho_min(step_ns, STEP_MAX_NS);
}

/* --- Judging ---------------------------------------------------------------------------------- */

static void history_add_second(struct overload_history *history, bool overloaded)
{
    history->seconds = (history->seconds << 1 | overloaded) & ((UINT64_C(1) << WINDOW_S) - 1);

    /* A calm period ends the overload, so that the next one must last again to be reported. */
    if ((history->seconds & ((UINT64_C(1) << CALM_S) - 1)) == 0)
        *history = (struct overload_history){0};
    else if (history->lasting_s > 0)
        history->lasting_s++;
    else if (__builtin_popcountll(history->seconds) >= OVERLOADED_S ||
             KHO_MUTATION(overload_reported_at_once))
        history->lasting_s = (uint32_t)(64 - __builtin_clzll(history->seconds));
}

/* Adds `elapsed_s` seconds, of which the first `overloaded_s` were overloaded. */
static void history_add(struct overload_history *history, uint64_t overloaded_s, uint64_t elapsed_s)
{
    /* Beyond a window of either kind, further seconds would only take time. */
    overloaded_s = kho_min(overloaded_s, elapsed_s);
    for (uint64_t i = 0; i < kho_min(overloaded_s, WINDOW_S); i++)
        history_add_second(history, true);
    for (uint64_t i = 0; i < kho_min(elapsed_s - overloaded_s, CALM_S); i++)
        history_add_second(history, false);
}

/* Returns how many seconds count as overloaded. `queued_s` are those in which requests have waited
 * long, and `service_work` is what the services have asked of the resource. */
static uint64_t judge(const struct server *server, enum kho_resource resource, uint64_t queued_s,
                      uint64_t service_work)
{
    const struct overload_tally *tally = &server->overload.tally;
    uint64_t shed = tally->shed[resource];
    if (service_work <= server->shared.tool_work && !KHO_MUTATION(overload_blames_tools))
        return shed > 0 && 4 * shed >= tally->first_rounds;
    return kho_max(queued_s, shed > 0);
}

static void judge_shard(struct server *server, uint64_t elapsed_s)
{
    struct overload *overload = &server->overload;
    const struct overload_tally *tally = &overload->tally;

    /* The backlog can exceed a second, because a single step can take that long. */
    uint64_t backlog_s = (tally->backlog_ns + SECOND_NS * 2 / 3) / SECOND_NS;
    history_add(&overload->cpu,
                judge(server, KHO_RESOURCE_CPU, backlog_s, server->shared.service_work), elapsed_s);

    /* A shard that is short of CPU time notices late that the disk has finished. */
    bool disk_queued = backlog_s == 0 && tally->long_disk_waits >= LONG_DISK_WAITS_MIN &&
                       2 * tally->long_disk_waits >= tally->disk_waits;
    history_add(&overload->disk, judge(server, KHO_RESOURCE_DISK, disk_queued, tally->disk_work),
                elapsed_s);
}

static void judge_account(struct service_load *load, uint64_t first_second, uint64_t elapsed_s)
{
    uint64_t paused_until_s = (load->paused_until_ns + SECOND_NS - 1) / SECOND_NS;
    history_add(&load->limit, paused_until_s - kho_min(first_second, paused_until_s), elapsed_s);

    load->cpu_work -= load->cpu_work / WORK_DECAY;
    load->disk_work -= load->disk_work / WORK_DECAY;
}

static bool shard_has_history(const struct overload *overload)
{
    return overload->disk.seconds != 0 || overload->cpu.seconds != 0;
}

/* Idle clients must cost nothing, so the accounts are visited only while something is short. */
static void judge_accounts(struct server *server, bool had_history, uint64_t elapsed_s)
{
    struct overload *overload = &server->overload;
    struct accounts *accounts = &server->shared.accounts;
    bool throttled = accounts->throttled_ns != overload->throttled_ns;
    if (!throttled && !overload->has_limit_history && !shard_has_history(overload))
        return;

    overload->throttled_ns = accounts->throttled_ns;
    overload->has_limit_history = false;
    for (uint32_t i = 0; i < accounts->count; i++) {
        struct service_load *load = &accounts->table[i].load;
        judge_account(load, overload->second, elapsed_s);
        overload->has_limit_history |= load->limit.seconds != 0;

        /* The work from before an overload has not decayed, and says nothing about its cause. */
        if (!had_history)
            load->cpu_work = load->disk_work = 0;
    }
}

void overload_advance(struct server *server)
{
    struct overload *overload = &server->overload;
    struct conn_shared *shared = &server->shared;
    uint64_t second = shared->now.mono_ns / SECOND_NS;
    if (second <= overload->second)
        return;

    uint64_t elapsed_s = second - overload->second;
    bool had_history = shard_has_history(overload);
    judge_shard(server, elapsed_s);
    judge_accounts(server, had_history, elapsed_s);

    overload->second = second;
    overload->tally = (struct overload_tally){0};
    shared->service_work = shared->tool_work = 0;
}

/* --- Reporting -------------------------------------------------------------------------------- */

bool overload_is_reported(const struct server *server)
{
    const struct accounts *accounts = &server->shared.accounts;
    bool reported = server->overload.disk.lasting_s > 0 || server->overload.cpu.lasting_s > 0;
    for (uint32_t i = 0; i < accounts->count; i++)
        reported |= accounts->table[i].load.limit.lasting_s > 0;
    return reported;
}

static uint64_t work_of(const struct account *account, enum kho_resource resource)
{
    return resource == KHO_RESOURCE_DISK ? account->load.disk_work : account->load.cpu_work;
}

uint32_t overload_seconds(const struct server *server, const struct account *account,
                          enum kho_resource resource)
{
    const struct overload *overload = &server->overload;
    const struct accounts *accounts = &server->shared.accounts;
    if (resource == KHO_RESOURCE_LIMIT)
        return account->load.limit.lasting_s;

    uint32_t lasting_s = (resource == KHO_RESOURCE_DISK ? overload->disk : overload->cpu).lasting_s;
    if (lasting_s == 0 || work_of(account, resource) == 0)
        return 0;
    for (uint32_t i = 0; i < accounts->count; i++)
        if (work_of(&accounts->table[i], resource) > work_of(account, resource) &&
            !KHO_MUTATION(overload_blames_bystander))
            return 0;
    return lasting_s;
}
