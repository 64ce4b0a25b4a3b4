/* shedding.c: measures a principal's queues, and decides which requests to shed (shedding.h).
 *
 * Frames wait for the principal's rate limit, and READ requests wait for the disk. Each of these
 * queues may hold the work of about KHO_SHORT_QUEUE_NS. write_queue.h measures the writes. A
 * refusal would not relieve a busy CPU, so only the clients limit that queue (crowding.h).
 *
 * Nothing here can fail. */
#include "node/rpc/shedding.h"

#include "node/rpc/crowding.h"
#include "node/rpc/overload.h"
#include "node/rpc/write_queue.h"

#include <internal/base/mutation.h>
#include <internal/base/queue_times.h>

static const uint64_t LOG_INTERVAL_NS = UINT64_C(60000000000);

enum {
    /* The size of a response is not known in advance, so a limit on bytes queues at most this many
     * frames. */
    BYTE_LIMITED_FRAMES_MAX = 32,
    /* This many requests may always wait for the disk, so that it has enough to do in parallel. */
    DISK_REQUESTS_MIN = 8,
    /* A batch counts as at most this many reads, because the cache may have most of its keys. */
    BATCH_READS_MAX = 16,
    /* The limit on a connection's shed frames per KHO_SHORT_QUEUE_NS. They cost no tokens, so a
     * client could otherwise keep the shard busy beyond its rate limit. libkho has fewer in flight.
     */
    CONN_SHED_MAX = 128
};

/* Returns true if the first entry of a PROBE has a whole hash. Listings, feeds and repairs know
 * only its fingerprint, and send zeros for the lower 56 bits. */
static bool probe_names_key(const uint8_t *body, uint32_t len)
{
    struct wire_probe_request probe;
    if (len < WIRE_PROBE_REQUEST)
        return false;
    wire_probe_request_decode(body, &probe);
    return probe.hash.low << 8 != 0;
}

bool shedding_is_first_round(const struct wire_header *header, const uint8_t *body, uint32_t len)
{
    /* An attested request is part of a rewrite, which finishes a write that has begun. */
    if ((header->flags & KHO_FRAME_ATTESTED) != 0)
        return false;

    switch (header->type) {
    case WIRE_PREPARE:
        return true;
    case WIRE_PROBE:
        return probe_names_key(body, len);
    case WIRE_READ:
        return len >= WIRE_READ_REQUEST && kho_load16(body + 4) != 0; /* the length of its key */
    default:
        return false;
    }
}

/* --- The queue for the rate limit ------------------------------------------------------------- */

void shedding_note_queued(struct conn *conn, const struct wire_header *header)
{
    struct account *account = conn->account;
    KHO_ASSERT(conn->wait_reason == CONN_WAIT_RATE && conn->queued_ns == 0);

    /* The connections take turns, and a client can shrink its batches. If those counted in full,
     * the first to wait would get all others shed. */
    uint32_t count = KHO_MUTATION(batch_fills_limit_queue) ? header->count : 1;
    conn->queued_ns = account_cost_ns(&conn->shared->accounts, account, count,
                                      header->length / kho_max(header->count, 1));
    if (account->bytes.rate != 0)
        conn->queued_ns = kho_max(conn->queued_ns, KHO_SHORT_QUEUE_NS / BYTE_LIMITED_FRAMES_MAX);
    conn->queued_put = header->type == WIRE_PREPARE;
    account->queued_ns[conn->queued_put] += conn->queued_ns;
    conn_tenant(conn)->shares_until_ns = conn->shared->now.mono_ns + KHO_OVERLOAD_KEPT_NS;
}

/* Gets and puts have half of the queue each, so that neither can crowd the other out. Other
 * requests do not count at all, because they could then keep it full for ever. A connection waits
 * with one frame at a time, and the frames behind that one must not get old either. */
static bool limit_queue_is_full(const struct conn *conn, const struct wire_header *header)
{
    if (!conn_must_await_limit(conn) || KHO_MUTATION(limit_queue_unbounded))
        return false;
    return conn->account->queued_ns[header->type == WIRE_PREPARE] >= KHO_SHORT_QUEUE_NS / 2 ||
           conn->shared->now.mono_ns - conn->received_ns >= KHO_LONG_QUEUE_NS;
}

/* --- The queue for the disk ------------------------------------------------------------------- */

/* Moves the count of completed reads on to the period that includes `now_ns`. */
static void disk_queue_advance(struct disk_queue *queue, uint64_t now_ns)
{
    uint64_t period = now_ns / KHO_SHORT_QUEUE_NS;
    if (period == queue->period)
        return;
    queue->reads_before = period == queue->period + 1 ? queue->reads : 0;
    queue->reads = 0;
    queue->period = period;
}

static void disk_queue_count(struct disk_queue *queue, bool joins, uint32_t reads, uint64_t now_ns)
{
    queue->awaited_reads += joins ? reads : -reads;
    if (!joins)
        queue->requests--;
    else if (++queue->requests == DISK_REQUESTS_MIN)
        queue->long_since_ns = now_ns;
}

void shedding_note_disk_wait(struct request *request, bool waits)
{
    struct disk_queue *queue = &request->conn->account->disk_queue;
    if (!request->is_first_round || request->awaits_disk == waits)
        return;

    request->awaits_disk = waits;
    disk_queue_count(queue, waits, (uint32_t)kho_min(request->count, BATCH_READS_MAX),
                     request->conn->shared->now.mono_ns);
}

void shedding_note_read_begun(struct request *request)
{
    disk_queue_count(&conn_tenant(request->conn)->reads, true, 1,
                     request->conn->shared->now.mono_ns);
    shedding_note_disk_wait(request, true);
}

void shedding_note_read_ended(struct request *request, bool used_disk)
{
    struct conn *conn = request->conn;
    struct disk_queue *reads = &conn_tenant(conn)->reads, *gets = &conn->account->disk_queue;
    uint64_t now_ns = conn->shared->now.mono_ns;

    disk_queue_count(reads, false, 1, now_ns);
    disk_queue_advance(reads, now_ns);
    reads->reads += used_disk;
    if (!request->is_first_round)
        return;

    disk_queue_advance(gets, now_ns);
    gets->reads++;
    shedding_note_disk_wait(request, request->reads_in_flight > 0);
}

/* The queue may hold as many reads as the disk has lately completed in KHO_SHORT_QUEUE_NS. A burst
 * may exceed that for KHO_SHORT_QUEUE_NS, because an idle disk has not shown how fast it is.
 * Shortly after an overload it may not, or the waiting clients would flood the disk whenever the
 * queue got short. */
static bool disk_queue_is_full(struct disk_queue *queue, uint64_t now_ns)
{
    if (queue->requests < DISK_REQUESTS_MIN || KHO_MUTATION(disk_queue_unbounded))
        return false;

    disk_queue_advance(queue, now_ns);
    if (queue->awaited_reads < DISK_REQUESTS_MIN + kho_max(queue->reads, queue->reads_before))
        return false;

    if (now_ns - queue->long_since_ns >= KHO_SHORT_QUEUE_NS)
        queue->overloaded_until_ns = now_ns + KHO_OVERLOAD_KEPT_NS;
    return now_ns < queue->overloaded_until_ns;
}

bool shedding_defers_read(const struct conn *conn)
{
    return disk_queue_is_full(&conn_tenant(conn)->reads, conn->shared->now.mono_ns) &&
           !KHO_MUTATION(reads_fill_queue);
}

/* A tool's puts are not shed. Nobody gives up on them, so they may as well wait in their socket. */
static bool disk_is_busy(struct conn *conn, const struct wire_header *header)
{
    /* The repetitions of shed requests could keep a slow CPU crowded for ever. */
    if (conn->is_crowded && crowding_cpu_is_short(server_of(conn)))
        return false;

    if (header->type == WIRE_PREPARE)
        return !conn->is_tool && !write_queue_admits(conn) && !KHO_MUTATION(puts_never_shed);
    return header->type == WIRE_READ &&
           disk_queue_is_full(&conn->account->disk_queue, conn->shared->now.mono_ns);
}

/* --- Refusing --------------------------------------------------------------------------------- */

static void log_shedding(const struct conn *conn, enum shed_cause cause)
{
    static const char *const reasons[SHED_CAUSES] = {
        [SHED_BY_LIMIT] = "it exceeds its rate limit; raise that with 'kho limit set', or reduce "
                          "its load",
        [SHED_BY_DISK] = "the disk cannot keep up with it; add nodes, or memory for reads, or slow "
                         "it down with 'kho limit set'"};
    struct account *account = conn->account;
    uint64_t now_ns = conn->shared->now.mono_ns;
    if (now_ns < account->next_shed_log_ns)
        return;

    account->next_shed_log_ns = now_ns + LOG_INTERVAL_NS;
    bool named = account->principal.role != KHO_ROLE_NONE;
    env_log(conn->shared->env, EVENT_INFO,
            "asking %s %s to retry some requests (%llu so far), because %s",
            named ? kho_role_name(account->principal.role) : "the",
            named ? account->principal.name : "application", (unsigned long long)account->shed,
            reasons[cause]);
}

bool shedding_refuses(struct conn *conn, const struct wire_header *header)
{
    uint64_t now_ns = conn->shared->now.mono_ns;
    enum shed_cause cause;
    if (conn->peer.role == KHO_ROLE_ADMIN || conn->peer.role == KHO_ROLE_AUDITOR)
        return false;

    if (limit_queue_is_full(conn, header))
        cause = SHED_BY_LIMIT;
    else if (disk_is_busy(conn, header))
        cause = SHED_BY_DISK;
    else
        return false;

    if (now_ns - conn->shed_since_ns >= KHO_SHORT_QUEUE_NS) {
        conn->shed_since_ns = now_ns;
        conn->shed_count = 0;
    }
    if (conn->shed_count == CONN_SHED_MAX && !KHO_MUTATION(shedding_unlimited))
        return false;

    conn->shed_count++;
    conn->account->shed++;
    server_of(conn)->requests_shed[cause]++;
    overload_note_shed(conn, cause == SHED_BY_LIMIT ? KHO_RESOURCE_LIMIT : KHO_RESOURCE_DISK);
    log_shedding(conn, cause);
    return true;
}
