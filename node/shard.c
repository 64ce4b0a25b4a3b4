/* shard.c: passes the driver's inputs to the store, the audit log and the server, and returns the
 * ops and log events that they queue in their shared env.
 *
 * A shard starts by recovering its store and its audit log, and then serves. To stop, it completes
 * its requests, closes its connections and ends the log with an empty commit, and then ends the
 * audit log. It can fail only at startup. If the disk fails later, the shard continues to serve
 * reads (R4). */
#include "node/shard.h"

#include "node/audit/audit_log.h"
#include "node/rpc/auditing.h"
#include "node/rpc/overload.h"
#include "node/server/admin/handle_admin.h"
#include "node/server/admin/health.h"
#include "node/server/server.h"

#include <errno.h>

struct shard {
    struct shard_options options;
    struct shard_env env;
    struct server server;
    struct store *store;
    struct audit_log *audit; /* NULL without a certificate */
    bool stopping;
    bool store_stopping;
    bool failed;
    uint64_t stop_deadline_ns;
};

/* How long a stopping shard waits for clients to read their last responses. */
static const uint64_t SHARD_STOP_NS = 5ull * 1000 * 1000 * 1000;

/* --- Lifecycle -------------------------------------------------------------------------------- */

int shard_create(const struct shard_options *options, struct shard **ret_shard)
{
    if (!shard_options_valid(options))
        return -EINVAL;

    struct shard *shard = calloc(1, sizeof *shard);
    if (shard == NULL)
        return -ENOMEM;

    shard->options = *options;
    shard->stop_deadline_ns = UINT64_MAX;
    env_init(&shard->env, options->memory_max, options->seed);
    shard->env.advise_huge_pages = options->advise_huge_pages;
    shard->env.process_stats = options->process_stats;

    /* All parts share one memory budget. The server and the audit log take their fixed shares
     * before the store is created. */
    int status = server_init(&shard->server, &shard->options, &shard->env);
    if (status == 0 && options->crypto != NULL)
        status = audit_log_create(&shard->options, &shard->env, &shard->audit);
    shard->server.auditing.log = shard->audit;
    if (status == 0)
        status = store_create(&shard->options, &shard->env, &shard->store);
    if (status < 0) {
        shard_destroy(shard);
        return status;
    }

    server_attach(&shard->server, shard->store);
    *ret_shard = shard;
    return 0;
}

void shard_destroy(struct shard *shard)
{
    if (shard == NULL)
        return;
    store_destroy(shard->store);
    audit_log_destroy(shard->audit);
    server_fini(&shard->server);
    env_wipe(&shard->options.keyring, sizeof shard->options.keyring);
    free(shard);
}

void shard_start(struct shard *shard, const struct file_found *files, size_t count,
                 struct kho_now now)
{
    shard->server.shared.now = now;
    shard->server.metrics.started_ns = now.mono_ns;
    health_start(&shard->server.health, now);
    store_start(shard->store, files, count, now);
    if (shard->audit != NULL)
        audit_log_start(shard->audit, files, count);
}

uint64_t shard_key_room(const struct shard *shard)
{
    return store_key_room(shard->store);
}

bool shard_secured(const struct shard *shard)
{
    return shard->options.crypto != NULL;
}

int shard_audit_key_id(const uint8_t *bytes, size_t len, struct kho_id *ret_id)
{
    return audit_state_key_id(bytes, len, ret_id);
}

static enum audit_phase audit_phase(const struct shard *shard)
{
    return shard->audit != NULL ? (enum audit_phase)shard->audit->phase : AUDIT_STOPPED;
}

static bool store_has_ended(const struct shard *shard)
{
    return store_phase(shard->store) == STORE_STOPPED || store_phase(shard->store) == STORE_FAILED;
}

static bool shard_all_ended(const struct shard *shard)
{
    return shard->store_stopping && shard->server.shared.open_count == 0 &&
           store_has_ended(shard) &&
           (audit_phase(shard) == AUDIT_STOPPED || audit_phase(shard) == AUDIT_UNUSABLE);
}

/* If the store cannot start, the shard fails once the audit log has ended its own start. If the
 * audit log cannot start, the shard fails once the store has stopped. */
enum shard_phase shard_phase(const struct shard *shard)
{
    enum store_phase phase = store_phase(shard->store);
    if (shard->stopping)
        return shard_all_ended(shard) ? SHARD_STOPPED : SHARD_STOPPING;
    if (phase == STORE_STARTING || audit_phase(shard) < AUDIT_IDLE)
        return SHARD_STARTING;
    if (audit_phase(shard) == AUDIT_UNUSABLE)
        return store_has_ended(shard) ? SHARD_FAILED : SHARD_STARTING;
    return phase == STORE_FAILED ? SHARD_FAILED : SHARD_SERVING;
}

void shard_progress(const struct shard *shard, uint64_t *ret_done, uint64_t *ret_total)
{
    store_progress(shard->store, ret_done, ret_total);
}

/* --- Inputs ----------------------------------------------------------------------------------- */

void shard_accepted(struct shard *shard, int32_t conn, const struct wire_hello_client *hello,
                    const struct principal *peer, struct kho_now now)
{
    int refusal = 0;
    if (shard_phase(shard) == SHARD_STARTING)
        refusal = KHO_EUNAVAILABLE;
    else if (shard_phase(shard) != SHARD_SERVING)
        refusal = KHO_ESTOPPING;
    shard->server.shared.now = now;
    server_accepted(&shard->server, conn, hello, peer, refusal);
}

size_t shard_receive_max(struct shard *shard, int32_t conn)
{
    return server_receive_max(&shard->server, conn);
}

void shard_received(struct shard *shard, int32_t conn, const uint8_t *bytes, size_t len,
                    struct kho_now now)
{
    shard->server.shared.now = now;
    server_received(&shard->server, conn, bytes, len);
}

void shard_readable(struct shard *shard, int32_t conn, struct kho_now now)
{
    shard->server.shared.now = now;
    server_readable(&shard->server, conn);
}

uint32_t shard_reads_max(const struct shard *shard)
{
    return server_reads_max(&shard->server);
}

int32_t shard_next_readable(struct shard *shard, struct kho_now now)
{
    shard->server.shared.now = now;
    return server_next_readable(&shard->server);
}

void shard_disconnected(struct shard *shard, int32_t conn, struct kho_now now)
{
    shard->server.shared.now = now;
    server_disconnected(&shard->server, conn);
}

/* Returns the free space that decides the audit log's limit (R13.6). Space that compaction takes
 * for a moment must not limit that log. But compaction needs a free segment to make progress, and
 * even a limited log may still grow to an eighth of the reserve. */
static uint64_t audit_free_bytes(const struct shard *shard, const struct op *space)
{
    uint64_t needed_bytes = shard->options.segment_bytes + shard->options.reserve_bytes / 8;
    return space->offset + (space->offset >= needed_bytes ? space->reclaimable_bytes : 0);
}

void shard_completed(struct shard *shard, struct op *op, struct kho_now now)
{
    shard->server.shared.now = now;

    /* Only the store queries the disk space, but the audit log needs it too. */
    if (op->kind == OP_SPACE && op->result >= 0 && shard->audit != NULL)
        audit_log_set_disk_free(shard->audit, audit_free_bytes(shard, op));

    if (op->owner == OP_OWNER_STORE) {
        health_op_completed(op);
        store_completed(shard->store, op, now);
    } else if (op->owner == OP_OWNER_AUDIT) {
        health_op_completed(op);
        audit_log_completed(shard->audit, op, now);
    } else {
        KHO_ASSERT(op->owner == OP_OWNER_CONN);
        server_completed(op);
    }
}

void shard_tick(struct shard *shard, struct kho_now now)
{
    shard->server.shared.now = now;
    store_tick(shard->store, now);
    server_tick(&shard->server);
    if (now.mono_ns >= shard->stop_deadline_ns) {
        shard->stop_deadline_ns = UINT64_MAX;
        server_abort(&shard->server);
        store_stop_timeout(shard->store, now);
    }
}

/* Stops the store after the server. The audit log stops last, so that it can log the last map. */
static void shard_stop_step(struct shard *shard, struct kho_now now)
{
    bool start_failed =
        audit_phase(shard) == AUDIT_UNUSABLE && store_phase(shard->store) == STORE_READY;
    if (!shard->store_stopping &&
        (shard->stopping ? server_stopped(&shard->server) : start_failed)) {
        shard->store_stopping = true;
        if (store_phase(shard->store) != STORE_FAILED)
            store_stop(shard->store, now);
    }

    if (shard->audit != NULL && shard->store_stopping && store_has_ended(shard)) {
        auditing_apply_map(&shard->server);
        audit_log_stop(shard->audit, now);
    }
}

void shard_step_end(struct shard *shard, struct kho_now now)
{
    shard->server.shared.now = now;
    if (shard->audit != NULL) /* the audit log goes first, as it may free space for requests */
        audit_log_step(shard->audit, now);

    server_step(&shard->server);
    store_step_end(shard->store, now);
    server_flush(&shard->server);

    if (now.mono_ns >= shard->server.health.next_check_ns)
        health_check(&shard->server);
    shard_stop_step(shard, now);

    /* This second run can start writing the entries that the step has added. */
    if (shard->audit != NULL)
        audit_log_step(shard->audit, now);
}

void shard_stop(struct shard *shard, struct kho_now now)
{
    if (shard->stopping)
        return;
    shard->server.shared.now = now;
    shard->stopping = true;
    shard->stop_deadline_ns = now.mono_ns + SHARD_STOP_NS;
    server_stop(&shard->server);
}

void shard_set_crypto(struct shard *shard, const struct crypto *crypto)
{
    shard->options.crypto = crypto;
}

void shard_set_keyring(struct shard *shard, const struct keyring *keyring)
{
    shard->options.keyring = *keyring;
    store_set_keyring(shard->store, keyring);
}

int shard_manifest_key_id(const uint8_t *bytes, size_t len, struct kho_id *ret_id)
{
    return store_manifest_key_id(bytes, len, ret_id);
}

void shard_report_work(struct shard *shard, uint64_t step_ns)
{
    server_note_work(&shard->server, step_ns);
    overload_note_cpu(&shard->server, step_ns);
}

void shard_report_tls(struct shard *shard, const struct shard_tls_stats *stats)
{
    shard->server.tls = *stats;
}

bool shard_file_lost(struct shard *shard, struct file_name name)
{
    if (name.kind == FILE_AUDIT || name.kind == FILE_AUDIT_STATE)
        return shard->audit != NULL && audit_log_file_lost(shard->audit, name);
    return store_file_lost(shard->store, name);
}

void shard_report_files_lost(struct shard *shard, uint32_t count)
{
    shard->server.files_lost = count;
}

void shard_tune(struct shard *shard, const struct shard_tuning *tuning)
{
    shard->options.audit_bytes_max = tuning->audit_bytes_max;
    shard->options.reserve_bytes = tuning->reserve_bytes;
    store_tune(shard->store, tuning);
}

int shard_map_set(struct shard *shard, const uint8_t *bytes, size_t length, struct kho_now now)
{
    bool done;
    if (shard->stopping)
        return KHO_ESTOPPING;
    shard->server.shared.now = now;
    return store_map_set(shard->store, bytes, length, NULL, 0, now, &done);
}

void shard_map_propagated(struct shard *shard, uint64_t epoch, struct kho_now now)
{
    shard->server.shared.now = now;
    handle_map_propagated(&shard->server, epoch);
}

const struct map *shard_map(const struct shard *shard)
{
    return store_map(shard->store);
}

uint64_t shard_epoch(const struct shard *shard)
{
    const struct map *map = store_map(shard->store);
    return map != NULL ? map->epoch : 0;
}

/* --- Outputs ---------------------------------------------------------------------------------- */

struct op *shard_next_op(struct shard *shard)
{
    struct queue *link = queue_pop(&shard->env.outbox);
    if (link == NULL)
        return NULL;
    struct op *op = KHO_CONTAINER_OF(link, struct op, link);
    if (op->owner != OP_OWNER_CONN)
        health_op_started(&shard->server.health, op, shard->server.shared.now);
    return op;
}

bool shard_next_event(struct shard *shard, struct event *ret_event)
{
    struct shard_env *env = &shard->env;
    if (env->event_count == 0)
        return false;

    /* The lost events were the oldest, so their notice comes first. */
    if (env->events_lost > 0) {
        ret_event->level = EVENT_WARNING;
        snprintf(ret_event->text, sizeof ret_event->text,
                 "shard %u: %llu log lines were lost, because they were produced faster than they "
                 "could be written",
                 (unsigned)shard->options.shard, (unsigned long long)env->events_lost);
        env->events_lost = 0;
        return true;
    }

    *ret_event = env->events[env->event_head];
    env->event_head = (env->event_head + 1) % (uint32_t)KHO_COUNT_OF(env->events);
    env->event_count--;
    return true;
}

uint64_t shard_deadline(const struct shard *shard)
{
    uint64_t deadline = kho_min(store_deadline(shard->store), server_deadline(&shard->server));
    deadline = kho_min(deadline, health_deadline(&shard->server));
    if (shard->audit != NULL)
        deadline = kho_min(deadline, audit_log_deadline(shard->audit));
    return kho_min(deadline, shard->stop_deadline_ns);
}

uint32_t shard_areas(const struct shard *shard, struct io_area *ret_areas)
{
    return store_areas(shard->store, ret_areas);
}

void shard_hello(const struct shard *shard, struct kho_now now, struct wire_hello_node *ret_hello)
{
    server_hello(&shard->server, ret_hello);
    ret_hello->wall_ms = now.wall_ms;
}

bool shard_healthy(const struct shard *shard)
{
    return shard->server.health.active_conditions == 0;
}

uint64_t shard_stat(const struct shard *shard, enum wire_stat stat)
{
    uint64_t stats[STAT_COUNT] = {0};
    if ((int)stat < 0 || stat >= STAT_COUNT)
        return 0;
    handle_status_stats(&shard->server, stats);
    return stats[stat];
}

const struct server *shard_server(const struct shard *shard)
{
    return &shard->server;
}
