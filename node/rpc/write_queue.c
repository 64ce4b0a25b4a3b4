/* write_queue.c: measures the disk's rate and latency for writes, and derives the limit on their
 * queue (write_queue.h). Nothing here can fail. */
#include "node/rpc/write_queue.h"

#include "node/rpc/crowding.h"
#include "node/rpc/fair_queue.h"

#include <internal/base/mutation.h>
#include <internal/base/quantities.h>
#include <internal/base/queue_times.h>

/* The store saves bandwidth for this much longer, or its zeros would bring the queue back. */
static const uint64_t SHORTAGE_KEPT_NS = 300000 * MS_NS;

/* The lowest limit. A tenant with less in the queue has no real part in it. */
enum { SHORT_QUEUE_BYTES = 64 << 10 };
/* A queue of this size can get a limit even while the CPU is short. */
enum { LONG_QUEUE_BYTES = 1 << 20 };
/* One record from each waiting connection may fill the queue this many times. */
enum { ROUND_QUEUES_MAX = 4 };

/* A large value has arrived in further frames. */
static uint32_t bytes_of(const struct request *request)
{
    return (uint32_t)kho_max(request->frame_bytes, request->body_len);
}

/* The target for a write's delay exceeds twice the disk's latency, so the disk is never left idle.
 */
static uint64_t target_ns(const struct write_queue *queue)
{
    return KHO_SHORT_QUEUE_NS + 2 * queue->latency_ns;
}

static uint64_t bytes_per_ms(const struct write_queue *queue)
{
    return kho_max(queue->done.bytes / (queue->done.busy_ns / MS_NS + 1), 1);
}

static uint64_t limit_bytes(const struct write_queue *queue)
{
    return kho_max(bytes_per_ms(queue) * (target_ns(queue) / MS_NS), SHORT_QUEUE_BYTES);
}

/* --- Measuring -------------------------------------------------------------------------------- */

void write_queue_add(struct request *request)
{
    struct write_queue *queue = &server_of(request->conn)->write_queue;
    struct tenant *tenant = conn_tenant(request->conn);

    /* A write that was refused, or that the store already had, says nothing about the disk. */
    request->in_write_queue = request->sequence > store_durable(request->conn->shared->store);
    if (!request->in_write_queue)
        return;

    queue->bytes += bytes_of(request);
    tenant->write_bytes += bytes_of(request);
    tenant->record_bytes = bytes_of(request) / (uint32_t)kho_max(request->count, 1);
    request->in_short_queue = queue->bytes <= SHORT_QUEUE_BYTES;
    fair_queue_note_write(request->conn, bytes_of(request));
}

/* Only a short queue shows the disk's latency. The estimate rises gradually, and once per commit,
 * so that a stall does not count as latency. */
static void measure_latency(struct write_queue *queue, const struct request *request,
                            uint64_t now_ns)
{
    if (now_ns != queue->last_done_ns) {
        queue->latency_before_ns = queue->latency_ns;
        if (request->in_short_queue)
            queue->latency_ns =
                kho_min(now_ns - request->accepted_ns, queue->latency_ns * 5 / 4 + 5 * MS_NS);
    } else if (!request->in_short_queue) {
        /* A long queue has joined the same commit, whose time therefore says nothing. */
        queue->latency_ns = kho_min(queue->latency_ns, queue->latency_before_ns);
    }
}

static void measure_rate(struct write_queue *queue, const struct request *request, uint64_t now_ns)
{
    uint64_t halvings =
        kho_min(now_ns / KHO_HALF_LIFE_NS - queue->last_done_ns / KHO_HALF_LIFE_NS, 63);
    queue->done.busy_ns >>= halvings;
    queue->done.bytes >>= halvings;

    /* The disk has turned to this write when it had completed the previous one. */
    queue->done.busy_ns += now_ns - kho_max(request->accepted_ns, queue->last_done_ns);
    queue->done.bytes += bytes_of(request);
    queue->last_done_ns = now_ns;
}

/* Returns true if a late write follows an earlier one without a break. It must be done well after
 * that one, because a single stall delays many writes, which are then done together. */
static bool is_standing(struct write_queue *queue, const struct request *request, uint64_t now_ns)
{
    uint64_t previous_ns = queue->last_late_ns;
    if (now_ns - request->accepted_ns < KHO_LONG_QUEUE_NS + 2 * queue->latency_ns ||
        now_ns < previous_ns + KHO_LONG_QUEUE_NS)
        return false;

    queue->last_late_ns = now_ns;
    return previous_ns != 0 && request->accepted_ns < previous_ns + KHO_LONG_QUEUE_NS &&
           !KHO_MUTATION(write_queue_unbounded);
}

/* Begins the limit, or keeps it in force. */
static void update_limit(const struct request *request, uint64_t now_ns)
{
    struct server *server = server_of(request->conn);
    struct write_queue *queue = &server->write_queue;
    bool cpu_is_short = crowding_cpu_is_short(server);
    bool has_limit = now_ns < queue->limited_until_ns;

    /* Writes are late on a busy CPU too, so the disk is then blamed only for a very long queue. */
    bool begins =
        is_standing(queue, request, now_ns) && (!cpu_is_short || queue->bytes >= LONG_QUEUE_BYTES);
    bool reached = queue->bytes >= limit_bytes(queue) || (queue->has_shed && !cpu_is_short);
    if ((begins || has_limit) && reached)
        queue->limited_until_ns = now_ns + KHO_OVERLOAD_KEPT_NS;
    queue->has_shed = false;
}

void write_queue_remove(const struct request *request)
{
    struct conn_shared *shared = request->conn->shared;
    struct write_queue *queue = &server_of(request->conn)->write_queue;
    struct tenant *tenant = conn_tenant(request->conn);
    uint64_t now_ns = shared->now.mono_ns;
    if (!request->in_write_queue)
        return;

    if (!KHO_MUTATION(latency_passes_for_queue))
        measure_latency(queue, request, now_ns);
    measure_rate(queue, request, now_ns);

    update_limit(request, now_ns);
    if (queue->limited_until_ns != 0)
        store_set_bandwidth_short(shared->store,
                                  now_ns < queue->limited_until_ns + SHORTAGE_KEPT_NS);

    KHO_ASSERT(tenant->write_bytes >= bytes_of(request));
    tenant->write_bytes -= bytes_of(request);
    queue->bytes -= bytes_of(request);
}

/* --- Limiting --------------------------------------------------------------------------------- */

bool write_queue_is_full(const struct conn *conn)
{
    const struct write_queue *queue = &server_of(conn)->write_queue;
    return conn->shared->now.mono_ns < queue->limited_until_ns &&
           queue->bytes >= limit_bytes(queue) && !KHO_MUTATION(bulk_writes_fill_queue) &&
           (conn_tenant(conn)->write_bytes >= SHORT_QUEUE_BYTES ||
            KHO_MUTATION(light_writer_waits));
}

/* Returns true if a connection that finds the queue full may still begin a put, and wait for its
 * turn. If it were shed for the writes of others, those that have the disk would keep it. Its
 * client can shrink a batch, but not a record, so the turns must be short with one record each. */
static bool may_await_turn(const struct conn *conn)
{
    struct tenant *tenant = conn_tenant(conn);
    uint64_t now_ns = conn->shared->now.mono_ns;
    bool are_short = (uint64_t)tenant->write_waiters * tenant->record_bytes <
                     ROUND_QUEUES_MAX * limit_bytes(&server_of(conn)->write_queue);

    /* Once they are not, nobody may wait for a while. Otherwise each free place would be taken at
     * once, and every write would stand in a long queue. */
    if (!are_short && !KHO_MUTATION(waiting_writers_keep_disk))
        tenant->sheds_until_ns = now_ns + KHO_OVERLOAD_KEPT_NS;
    return are_short && now_ns >= tenant->sheds_until_ns && !KHO_MUTATION(idle_writer_shed);
}

bool write_queue_admits(const struct conn *conn)
{
    struct write_queue *queue = &server_of(conn)->write_queue;
    struct tenant *tenant = conn_tenant(conn);
    uint64_t now_ns = conn->shared->now.mono_ns;
    if (now_ns >= queue->limited_until_ns)
        return true;
    if ((write_queue_is_full(conn) && !may_await_turn(conn)) ||
        tenant->promised_until_ns >= now_ns + KHO_SHORT_QUEUE_NS) {
        queue->has_shed = true;
        return false;
    }

    /* A write follows only once its put has a quorum of promises. All waiting clients could get one
     * meanwhile, and would then flood the disk. So turns begin little faster than it can write one
     * record for each. */
    uint64_t record_ns = tenant->record_bytes * MS_NS / bytes_per_ms(queue);

    /* The record's size and the disk's rate are guesses, so they must not block a tenant for long.
     */
    tenant->promised_until_ns = kho_max(tenant->promised_until_ns, now_ns) +
                                kho_min(record_ns * 7 / 8, 2 * KHO_SHORT_QUEUE_NS);
    return true;
}
