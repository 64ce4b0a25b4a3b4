/* collector.c: owns the requests that copy each shard's audit log into the archive (collector.h).
 *
 * Each shard is polled separately, so a slow node delays no other. Its blocks are appended as they
 * arrive, and the archive is committed as often as a shard is polled. A request acknowledges only
 * the blocks that a commit has covered. A second thread seals the volumes that have ended.
 *
 * An acknowledgement cannot be taken back. If it came from a provisional archive, such as an empty
 * mount point, the real archive would have a gap. It is therefore withheld for as long as the node
 * can afford to keep its blocks.
 *
 * A shard that fails is retried, unless `once` is set. A flawed block is reported and archived, and
 * collection goes on, because a shard whose log is not collected eventually refuses all audited
 * requests. For the same reason, a block that the shard cannot read is skipped, but only after many
 * attempts, because the shard then frees it. */
#include "client/tools/ops/audit/collector.h"

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdarg.h>
#include <unistd.h>

#include <internal/api/audit.h>
#include <internal/base/clock.h>
#include <internal/proto/map_signature.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/policy/policy.h"

enum { STEP_MS = 25, STEPS_PER_POLL = 8, EXPIRE_S = 60, REMIND_S = 3600 };
#define POLL_MIN_S       0.2
#define POLL_MAX_S       3.0
#define POLL_PER_SHARD_S 0.125
#define RETRY_S          1.0
#define IDLE_COMMIT_S 5.0 /* without new blocks, a commit only updates the chains' collected_ms */

/* A node refuses its busiest service once a log is 78 % full (node/rpc/auditing.c). The margin
 * covers the time until the collector notices. */
enum { WITHHOLD_PERCENT_MAX = 60 };

/* The state of collecting from one shard. */
struct source {
    struct collector *collector;
    uint32_t chain;
    uint64_t cursor; /* the first block to ask for */
    uint64_t acknowledged;
    /* When all blocks with a sequence number below `goal` are archived, the archive is complete for
     * this shard up to the time `goal_ms`. `goal` is then reset to 0. */
    uint64_t goal, goal_ms;
    uint64_t asked_ms;
    double due_s;
    int error;           /* the error of the latest request, or 0 */
    uint32_t unreadable; /* how often the shard has failed to read since its last block arrived */
    bool skipping;       /* the next response without blocks moves the cursor past one block */
    bool in_flight, done;
    bool needs_room; /* the node's log has filled up since the archive became provisional */
    bool rewound;    /* source_rewind() has moved the cursor, and no block has arrived since */
};

const char *collector_strerror(int status)
{
    if (status == KHO_EUNAVAILABLE)
        return "the node is unreachable; check 'kho status'";
    if (status == OPS_EUNHEALTHY)
        return "the node has already freed blocks that this archive lacks; check that the "
               "directory is not an outdated copy of the archive";
    if (status == KHO_EDAMAGED)
        return "the node cannot write or read a block of its audit log; check its disk, and see "
               "--skip-after in 'kho help audit collect'";
    return kho_strerror(status);
}

/* In a compact archive, a response normally costs the check of one signature, however many blocks
 * it has. The more shards there are, the less often each is therefore polled. */
static double poll_s(const struct collector *collector)
{
    return fmin(fmax(collector->source_count * POLL_PER_SHARD_S, POLL_MIN_S), POLL_MAX_S);
}

static struct chain *chain_of(const struct source *source)
{
    return &source->collector->writer.head.chains[source->chain];
}

__attribute__((format(printf, 3, 4))) static void
notify(const struct collector *collector, struct collector_event event, const char *format, ...)
{
    char message[OPS_MESSAGE_MAX];
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof message, format, list);
    va_end(list);
    collector->on_event(&event, message);
}

static struct collector_event event_of(const struct chain *chain, enum collector_severity severity,
                                       const char *name, int status)
{
    return (struct collector_event){severity, name, status, .chain = chain};
}

/* --- The map ---------------------------------------------------------------------------------- */

static void warn_if_not_listed(const struct collector *collector, const char *own_name)
{
    struct kho_map map = policy_map(collector->connection);
    if (!rules_has_auditor(&map, own_name))
        notify(collector, event_of(NULL, COLLECTOR_WARNING, "auditor_not_listed", 0),
               "the cluster map does not list the auditor %s, so nodes may drop blocks before "
               "they are collected; ask an admin to run 'kho auditor add %s%s'",
               own_name, shell_dashes(own_name), own_name);
}

/* Archives the cluster map if it has changed. libkho has already verified the map's signature. */
static void map_follow(struct collector *collector)
{
    struct writer *writer = &collector->writer;
    const void *bytes;
    size_t len;
    struct map map;

    /* This runs for every response, so it compares the hash at offset 32 before it decodes the
     * map. */
    if (collector->error != 0 || kho_map_export(collector->connection->client, &bytes, &len) != 0 ||
        kho_load64((const uint8_t *)bytes + 32) == collector->map_hash ||
        map_decode(bytes, len, &map) != 0 || !map_is_signed(&map))
        return;

    collector->map_hash = map.hash;
    warn_if_not_listed(collector, writer->crypto->self.name);
    collector->error = writer_add_map(writer, &map);

    /* The map may have added chains, and each of them needs a source. */
    for (uint32_t i = collector->source_count; i < writer->head.chain_count; i++) {
        struct source *source = abort_if_null(calloc(1, sizeof *source));
        source->collector = collector;
        source->chain = i;
        source->cursor = chain_of(source)->sequence + 1;
        *ARRAY_PUSH(collector->sources, collector->source_count) = source;
    }
}

/* --- Responses -------------------------------------------------------------------------------- */

static void gap_notify(const struct collector *collector, const struct item *item)
{
    struct gap gap = gap_of(&collector->writer.head, item);
    struct gap_text text;
    struct collector_event broken = {COLLECTOR_ERROR, "chain_broken", KHO_ECHECKSUM, .gap = &gap};
    struct collector_event intact = {COLLECTOR_WARNING, "gap", .gap = &gap};
    notify(collector, (gap.flaws & FLAWS_BROKEN) != 0 ? broken : intact, "%s",
           gap_describe(&gap, &text));
}

static void blocks_add(struct source *source, const struct kho_audit_result *result)
{
    struct collector *collector = source->collector;
    struct item *items = abort_if_null(calloc(result->count, sizeof *items));
    uint16_t logged = 0; /* flaws already logged, so that a hostile node cannot flood the log */

    /* libkho has already checked the blocks' headers, so they can be decoded. */
    for (size_t i = 0, at = 0; i < result->count; at += items[i++].header.length) {
        items[i].block = result->blocks + at;
        int status = audit_header_decode(items[i].block, result->len - at, &items[i].header);
        KHO_ASSERT(status == 0);
    }

    collector->error = writer_add_blocks(&collector->writer, source->chain, items, result->count);
    for (struct item *item = items; collector->error == 0 && item < items + result->count; item++) {
        if ((item->flaws & ~logged) != 0)
            gap_notify(collector, item);
        logged |= item->flaws;
        collector->blocks++;
        collector->bytes += item->header.length;
        source->cursor = item->header.sequence + 1;
        source->rewound = false;
        source->unreadable = 0;
    }
    free(items);
}

/* Restarts at the shard's oldest block. A shard that has lost the end of its log reuses sequence
 * numbers, so the first block that arrives is archived as a fork. */
static void source_rewind(struct source *source, const struct kho_audit_result *result)
{
    struct chain *chain = chain_of(source);
    if (!source->rewound)
        notify(source->collector,
               event_of(chain_of(source), COLLECTOR_ERROR, "chain_broken", KHO_EROLLEDBACK),
               "node %s, shard %u: its log ends before block %" PRIu64 ", which has been "
               "collected; the node has lost its log, or was restored from a snapshot",
               chain->node, chain->shard, chain->sequence);
    source->rewound = true;
    source->cursor = kho_max(result->oldest, 1);
}

/* Skips a block that the node cannot read. The next archived block then has FLAW_HOLE, or FLAW_LATE
 * if it is the chain's first. */
static void unreadable_skip(struct source *source, const struct kho_audit_result *result)
{
    uint64_t block = kho_max(source->cursor, result->oldest);
    source->skipping = false;
    if (block >= result->next)
        return;
    source->cursor = block + 1;
    notify(source->collector,
           event_of(chain_of(source), COLLECTOR_ERROR, "block_unreadable", KHO_EDAMAGED),
           "node %s, shard %u: the node cannot read block %" PRIu64 ", so it is skipped",
           chain_of(source)->node, chain_of(source)->shard, block);
}

static void source_failed(struct source *source, int status)
{
    struct collector *collector = source->collector;
    if (status != source->error)
        notify(source->collector,
               event_of(chain_of(source), COLLECTOR_WARNING, "shard_failed", status),
               "cannot collect from node %s, shard %u: %s", chain_of(source)->node,
               chain_of(source)->shard,
               status == KHO_ENOMAP       ? "it has no cluster map yet, as is normal while it joins"
               : cause_is_release(status) ? peers_strerror(collector->connection->client, status)
                                          : collector_strerror(status));
    source->error = collector->shard_error = status;
    source->due_s = seconds_now() + RETRY_S;
    source->done = collector->once;
}

/* Ends a single run's work on a shard that has not delivered all blocks up to the goal. Such a run
 * does not wait for the shard to recover. */
static void source_stopped_short(struct source *source, const struct kho_audit_result *result)
{
    /* An idle shard may have freed all its blocks. Its next one will then begin the chain late,
     * which is no fault, or else break it. */
    bool all_freed = result->oldest >= result->next && source->cursor < result->next;

    if (source->rewound)
        source_failed(source, KHO_EROLLEDBACK);
    else if (!all_freed)
        source_failed(source, KHO_EDAMAGED);
    else if (chain_of(source)->sequence != 0)
        source_failed(source, OPS_EUNHEALTHY);
    else
        source->done = true;
}

/* Updates the chain's collected_ms after a response, and schedules the next request. */
static void source_advanced(struct source *source, const struct kho_audit_result *result,
                            bool progressed)
{
    struct chain *chain = chain_of(source);
    if (source->error != 0)
        notify(source->collector, event_of(chain_of(source), COLLECTOR_INFO, "shard_recovered", 0),
               "collecting from node %s, shard %u again", chain->node, chain->shard);
    source->error = 0;

    /* Once the blocks that the shard has now are archived, the archive is complete up to this
     * request, except for the window in which entries are not yet on the disk (R13). */
    if (source->goal == 0) {
        source->goal = result->next;
        source->goal_ms = source->asked_ms - AUDIT_WINDOW_MS;
    }
    /* Lower the goal if the shard has lost unwritten blocks in a crash. */
    source->goal = kho_min(source->goal, result->next);

    /* While the shard has a backlog and delivers it, ask again at once. */
    source->due_s = seconds_now() +
                    (progressed && source->cursor < result->next ? 0 : poll_s(source->collector));

    /* Compare the last archived block with the goal. The cursor also counts skipped blocks. */
    if (chain->sequence + 1 >= source->goal && !source->rewound) {
        chain->collected_ms = source->goal_ms;
        source->goal = 0;
        source->done = source->collector->once;
    } else if (!progressed && source->collector->once) {
        source_stopped_short(source, result);
    }
}

static void response_cb(struct kho *client, int status, const struct kho_audit_result *result,
                        void *arg)
{
    struct source *source = arg;
    struct collector *collector = source->collector;
    uint64_t cursor = source->cursor;
    (void)client;
    source->in_flight = false;
    collector->in_flight--;

    map_follow(collector); /* a new map may list the node key that signed these blocks */
    if (collector->error != 0 || collector->finishing || chain_of(source)->departed)
        return;

    /* Count failed reads, not time, so that no block is skipped just because its node was down.
     * Once there are enough, the next request asks only for the bounds of the log, with which
     * unreadable_skip() finds the block. */
    if (status == KHO_EDAMAGED && !source->skipping) {
        source->skipping = source->unreadable >= collector->skip_after_s / RETRY_S;
        if (source->skipping)
            return;
        source->unreadable++;
    }
    if (status != 0) {
        source_failed(source, status);
        return;
    }

    /* A log that ends before the last archived block has lost its end, and is read again. */
    if (result->count > 0)
        blocks_add(source, result);
    else if (source->skipping)
        unreadable_skip(source, result);
    else if (result->next <= chain_of(source)->sequence)
        source_rewind(source, result);
    if (collector->error == 0)
        source_advanced(source, result, source->cursor != cursor);
}

/* --- Acknowledgements ------------------------------------------------------------------------- */

/* Returns the last block that the shard may free, or 0. */
static uint64_t acknowledgement_of(const struct source *source)
{
    bool withheld = source->collector->withholding && !source->needs_room;
    return withheld || source->rewound ? 0 : chain_of(source)->committed;
}

/* Stops withholding the acknowledgements for the shards of a node. */
static void node_relieve(struct collector *collector, const struct kho_node_status *node)
{
    bool was_withheld = false;
    for (uint32_t i = 0; i < collector->source_count; i++) {
        struct source *source = collector->sources[i];
        if (memcmp(chain_of(source)->incarnation.bytes, node->incarnation,
                   sizeof node->incarnation) != 0)
            continue;
        was_withheld |= !source->needs_room;
        source->needs_room = true;
    }

    if (was_withheld)
        notify(collector, event_of(NULL, COLLECTOR_ERROR, "acknowledgement_forced", KHO_EAUDIT),
               "the audit log of node %s would soon stop the services, so the node may now free "
               "its blocks; keep %s, because it has their only copy",
               node->name, collector->dir);
}

/* Returns true if only an acknowledgement can keep a node serving. None would help against another
 * auditor's backlog, which the percentage leaves out, or against a disk that fails. */
static bool node_needs_room(const struct kho_node_status *node)
{
    bool lacks_disk_space =
        node_stat(node, STAT_audit_full) != 0 && node_stat(node, STAT_disk_low) != 0;
    return lacks_disk_space || node_stat(node, STAT_audit_percent) >= WITHHOLD_PERCENT_MAX;
}

static void survey_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct collector *collector = arg;
    (void)client;
    collector->surveying = false;
    collector->survey_due_s = seconds_now() + poll_s(collector);
    if (status != 0 || !collector->withholding)
        return;

    for (size_t i = 0; i < count; i++)
        if (node_needs_room(&nodes[i]))
            node_relieve(collector, &nodes[i]);
}

/* Starts or stops withholding, and meanwhile watches how full the nodes' logs are. */
static void withholding_step(struct collector *collector)
{
    const struct connection *connection = collector->connection;

    /* Withholding ends only if the path still leads to the open directory. If the real archive has
     * just been mounted over it, the caller has approved that one, which lacks the collected
     * blocks. */
    if (collector->provisional)
        collector->withholding = true;
    else if (collector->withholding && path_leads_to(collector->dir, collector->writer.dir_fd))
        collector->withholding = false;

    if (!collector->withholding) {
        for (uint32_t i = 0; i < collector->source_count; i++)
            collector->sources[i]->needs_room = false;
        return;
    }

    if (!collector->surveying && seconds_now() >= collector->survey_due_s)
        collector->surveying =
            kho_status(connection->client, connection->deadline_ms, survey_cb, collector) == 0;
}

/* --- Requests --------------------------------------------------------------------------------- */

static void source_ask(struct source *source)
{
    struct collector *collector = source->collector;
    const struct chain *chain = chain_of(source);

    /* The first block 0 asks for no blocks. Such a request still acknowledges, and its response has
     * the bounds of the log. */
    bool fetches = !collector->finishing && !source->skipping;
    struct kho_audit_request request = {.shard = chain->shard,
                                        .first = fetches ? source->cursor : 0,
                                        .acknowledged = acknowledgement_of(source)};
    memcpy(request.incarnation, chain->incarnation.bytes, sizeof request.incarnation);
    int status = kho_audit(collector->connection->client, &request,
                           collector->connection->deadline_ms, response_cb, source);
    if (status != 0) {
        source_failed(source, status);
        return;
    }

    source->asked_ms = wall_clock_ms();
    source->acknowledged = request.acknowledged;
    source->in_flight = true;
    collector->in_flight++;
}

static void collector_commit(struct collector *collector)
{
    collector->writer.now_ms = wall_clock_ms();
    if (collector->error == 0)
        collector->error = writer_commit(&collector->writer);
    if (collector->error == 0 && !collector->withholding && !collector->provisional)
        collector->position = checkpoint_position(&collector->writer.head);
    collector->committed_s = seconds_now();
}

/* Sends the requests that are due, commits if that is due, and waits briefly for responses. */
static void collector_step(struct collector *collector)
{
    map_follow(collector);
    withholding_step(collector);
    if (seconds_now() - collector->committed_s >=
        (collector->writer.dirty ? poll_s(collector) : IDLE_COMMIT_S))
        collector_commit(collector);

    double now_s = seconds_now();
    for (uint32_t i = 0; i < collector->source_count && collector->error == 0; i++) {
        struct source *source = collector->sources[i];
        if (!source->in_flight && !source->done && !chain_of(source)->departed &&
            now_s >= source->due_s)
            source_ask(source);
    }

    collector->writer.now_ms = wall_clock_ms();
    uint32_t idle_ms = (uint32_t)(poll_s(collector) * 1000 / STEPS_PER_POLL);
    connection_sleep(collector->connection, collector->in_flight > 0 ? STEP_MS : idle_ms);
}

/* Returns true if `once` is set, and each shard has been collected, has failed or has left the
 * cluster. */
static bool collector_done(const struct collector *collector)
{
    for (uint32_t i = 0; i < collector->source_count; i++)
        if (!collector->sources[i]->done && !chain_of(collector->sources[i])->departed)
            return false;
    return collector->once;
}

/* Commits, sends the last acknowledgements, and frees the sources. Returns collector->error. */
static int collector_finish(struct collector *collector)
{
    collector->finishing = true;
    collector_commit(collector);

    /* The survey decides which acknowledgements are withheld. */
    while (collector->surveying)
        connection_sleep(collector->connection, 1);

    for (uint32_t i = 0; i < collector->source_count && collector->error == 0; i++) {
        struct source *source = collector->sources[i];
        const struct chain *chain = chain_of(source);
        /* Acknowledge even after KHO_EDAMAGED, so that the shard can free disk space. */
        bool responds = source->error == 0 || source->error == KHO_EDAMAGED;
        if (!source->in_flight && responds && !chain->departed &&
            source->acknowledged != acknowledgement_of(source))
            source_ask(source);
    }
    while (collector->in_flight > 0)
        connection_sleep(collector->connection, 1);

    for (uint32_t i = 0; i < collector->source_count; i++)
        free(collector->sources[i]);
    free(collector->sources);
    collector->sources = NULL;
    collector->source_count = 0;
    collector->finishing = false;
    return collector->error;
}

/* --- The certificate -------------------------------------------------------------------------- */

/* Loads the certificate, unless its files are unchanged. After an error, any earlier certificate
 * stays in use. */
static int certs_load(struct collector *collector, struct ops_error *error)
{
    char cause[CREDENTIALS_ERROR_SIZE];
    struct credentials *loaded;
    const struct crypto *old = collector->writer.crypto;
    uint64_t stamp = credentials_files_stamp(collector->certs);
    if (old != NULL && stamp == collector->certs_stamp)
        return 0;

    int status = credentials_load(collector->certs, NULL, wall_clock_ms() / 1000, &loaded, cause);
    if (status != 0)
        return ops_fail(error, status, "%s", cause);

    const struct principal *self = &credentials_crypto(loaded)->self;
    if (self->role != KHO_ROLE_AUDITOR) {
        status = ops_fail(error, KHO_EDENIED,
                          "only an auditor may read the audit log, but %s has the certificate of "
                          "the %s %s; see 'kho help cert issue'",
                          collector->certs, kho_role_name(self->role), self->name);
    } else if (old != NULL && strcmp(self->name, old->self.name) != 0) {
        collector->other_auditor = true;
        status = ops_fail(error, KHO_ECERTNAME,
                          "%s now has another auditor's certificate, but the archive %s belongs "
                          "to the auditor %s; install that auditor's certificate again",
                          collector->certs, collector->dir, old->self.name);
    }
    if (status != 0) {
        credentials_unref(loaded);
        return status;
    }

    /* The archive may have checkpoints and maps that were signed under a CA that is now retired. */
    credentials_trust_retired(loaded, collector->certs);
    credentials_unref(collector->credentials);
    collector->credentials = loaded;
    collector->certs_stamp = stamp;
    collector->writer.crypto = credentials_crypto(loaded);
    return 0;
}

/* Reloads the certificate. Returns false if it is now another auditor's. The collector must then
 * stop, because libkho loads the same files and would acknowledge blocks in that auditor's name.
 * Other errors are ignored here, because libkho reports them. */
static bool certs_reload(struct collector *collector, struct ops_error *error)
{
    (void)certs_load(collector, error);
    return !collector->other_auditor;
}

/* --- Sealing ---------------------------------------------------------------------------------- */

static void sealer_thread(void *arg)
{
    struct sealer *sealer = arg;
    sealer->status = sealing_run(&sealer->sealing);
    sealer->done = true;
}

static void sealer_start(struct collector *collector)
{
    struct sealer *sealer = &collector->sealer;
    KHO_ASSERT(!sealer->running);
    if (collector->error != 0) /* the end of the last volume may not be committed */
        return;
    sealing_init(&sealer->sealing, &collector->writer);
    sealer->done = false;
    sealer->running = uv_thread_create(&sealer->thread, sealer_thread, sealer) == 0;
}

/* Waits for the thread, if it runs. A search needs no index, so collection goes on after an error.
 */
static void sealer_join(struct collector *collector)
{
    struct sealer *sealer = &collector->sealer;
    if (!sealer->running)
        return;
    uv_thread_join(&sealer->thread);
    sealer->running = false;

    /* The next commit reports a directory that has been replaced. */
    if (sealer->status != 0 && path_leads_to(collector->dir, collector->writer.dir_fd))
        notify(collector, event_of(NULL, COLLECTOR_WARNING, "sealing_failed", sealer->status),
               "%s: cannot compress or index a volume: %s; check the disk, because searches are "
               "slow until a retry succeeds",
               collector->dir, kho_strerror(sealer->status));
}

/* --- The archive ------------------------------------------------------------------------------ */

static void breaks_remind(struct collector *collector)
{
    const struct checkpoint *head = &collector->writer.head;
    if (seconds_now() < collector->remind_s)
        return;
    collector->remind_s = seconds_now() + REMIND_S;
    for (uint32_t i = 0; i < head->chain_count; i++) {
        const struct chain *chain = &head->chains[i];
        if (chain->breaks > 0)
            notify(collector, event_of(chain, COLLECTOR_ERROR, "chain_was_broken", KHO_ECHECKSUM),
                   "the chain of node %s, shard %u has been broken %" PRIu32
                   " time%s; see 'kho audit verify'",
                   chain->node, chain->shard, chain->breaks, plural(chain->breaks));
    }
}

static int volumes_expire(struct collector *collector)
{
    struct writer *writer = &collector->writer;
    struct small_text time;
    uint32_t before = writer->head.first_volume;
    uint64_t cluster_ms =
        collector->retention_s != 0 ? connection_time_ms(collector->connection) : 0;
    if (collector->error != 0) /* response_cb() may have failed in connection_time_ms() */
        return collector->error;

    writer->now_ms = wall_clock_ms();
    int status = writer_expire(writer, collector->retention_s, cluster_ms);
    uint32_t count = writer->head.first_volume - before;
    const struct collector_event event = {COLLECTOR_INFO, "expired", .expired_volumes = count};
    if (status == 0 && count > 0)
        notify(collector, event,
               "removed %" PRIu32 " volume%s with what was collected before %s UTC", count,
               plural(count), utc_text(writer->head.expired_ms, &time));
    return status;
}

/* Collects into the open archive until the collector must stop. Returns the writer's error. */
static int archive_fill(struct collector *collector, struct ops_error *error)
{
    struct ops_progress progress = {.what = "collect"};
    struct sealer *sealer = &collector->sealer;
    double expire_s = 0, reload_s = 0;

    /* Clearing `map_hash` makes map_follow() archive the map and create the sources again. */
    collector->blocks = collector->bytes = collector->map_hash = 0;
    collector->error = collector->shard_error = 0;
    do {
        if (seconds_now() >= reload_s) {
            reload_s = seconds_now() + 1;
            if (!certs_reload(collector, error))
                break;
            breaks_remind(collector);
        }

        /* Volumes must not be removed while the sealing runs (seal.h). */
        if (sealer->done)
            sealer_join(collector);

        /* The sealing has a copy of the head from its last start. */
        bool volume_ended = sealer->sealing.head.volume != collector->writer.head.volume;
        if (!sealer->running && (volume_ended || seconds_now() >= expire_s)) {
            if (seconds_now() >= expire_s) {
                expire_s = seconds_now() + EXPIRE_S;
                collector->error = volumes_expire(collector);
            }
            sealer_start(collector);
        }

        collector_step(collector);
        progress.records = collector->blocks;
        progress.bytes = collector->bytes;
        if (collector->once)
            ops_progress(collector->observer, &progress);
    } while (collector->error == 0 && !collector_done(collector) &&
             collector->may_continue(collector->arg));

    ops_progress(collector->observer, NULL);
    collector->breaks = archive_breaks(&collector->writer.head);
    bool complete = collector->error == 0 && collector_done(collector);
    int status = collector_finish(collector);

    /* A collector that was stopped leaves the sealing to its next run. A complete single run seals
     * all volumes that have ended. */
    sealer->sealing.stop = true;
    sealer_join(collector);
    if (complete) {
        sealer_start(collector);
        sealer_join(collector);
    }
    return status;
}

/* Returns true if an error of writer_open() is permanent, because the files have been changed or
 * belong to another cluster or release. */
static bool archive_is_unusable(int status)
{
    return status == KHO_ECHECKSUM || status == KHO_ESIGNATURE || status == KHO_ECLUSTER ||
           status == KHO_EVERSION || status == KHO_ECERTISSUER || status == KHO_ECERTNAME ||
           status == -ENOENT;
}

/* Locks the archive, unless the collector has its lock. If a volume has been mounted over the
 * directory, the earlier lock belongs to a file that is now hidden. */
static int archive_lock(struct collector *collector, struct ops_error *error)
{
    const char *dir = collector->dir;
    struct path path;
    if (collector->lock_fd >= 0) {
        if (path_leads_to(archive_path(dir, "lock", &path), collector->lock_fd))
            return 0;
        close(collector->lock_fd);
    }

    int lock = collector->lock_fd = writer_lock(dir);
    if (lock == -EWOULDBLOCK)
        return ops_fail(error, -EBUSY, "another collector is writing to %s", dir);
    if (lock < 0)
        return ops_fail(error, lock, "cannot use the directory %s: %s", dir, kho_strerror(lock));
    return 0;
}

int collector_run(struct collector *collector, struct connection *connection,
                  struct ops_error *error)
{
    struct writer *writer = &collector->writer;
    struct kho_map map = policy_map(connection);
    struct kho_id cluster;
    memcpy(cluster.bytes, map.cluster, sizeof cluster.bytes);
    collector->connection = connection;
    collector->retryable = false;

    if (rules_counts(&map).level == KHO_SECURITY_OFF)
        return ops_fail(error, KHO_EUNSIGNED,
                        "the cluster is not secured, so it has no audit log; "
                        "see 'kho help cluster init'");
    if (!certs_reload(collector, error))
        return KHO_ECERTNAME;

    int status = archive_lock(collector, error);
    if (status != 0) {
        collector->retryable = true;
        return status;
    }

    writer->now_ms = wall_clock_ms();
    status = writer_open(writer, &cluster);
    bool unusable = archive_is_unusable(status);
    collector->damaged = status == 0 && writer->truncated;
    struct path last;
    if (collector->damaged)
        notify(collector, event_of(NULL, COLLECTOR_ERROR, "archive_damaged", KHO_ECHECKSUM),
               "%s: the last volume is missing or truncated; see 'kho audit verify'",
               volume_path(writer->dir, writer->head.volume, &last));

    if (status == 0)
        status = archive_fill(collector, error);
    writer_close(writer);

    /* A retry cannot help with another auditor's certificate, or with an unusable archive. */
    if (collector->other_auditor)
        return KHO_ECERTNAME;
    if (unusable)
        return ops_fail(error, status == KHO_ECLUSTER ? OPS_EUSAGE : KHO_ECHECKSUM,
                        "cannot continue the archive %s: %s (%s); keep it, and collect "
                        "into a new directory",
                        writer->dir, writer->problem, status_code_name(status));
    collector->retryable = true;
    if (status != 0)
        ops_fail(error, status, "%s: %s: %s", writer->dir, writer->problem, kho_strerror(status));
    return status;
}

bool collector_has_committed(const struct collector *collector)
{
    return collector->blocks > 0 && !collector->writer.dirty;
}

int collector_init(struct collector *collector, struct ops_error *error)
{
    collector->writer = (struct writer){.dir = collector->dir, .volume_max = VOLUME_MAX};
    collector->lock_fd = -1;
    int status = certs_load(collector, error);
    if (status != 0)
        return status;

    status = archive_lock(collector, error);
    if (status != 0)
        credentials_unref(collector->credentials);
    return status;
}

void collector_fini(struct collector *collector)
{
    if (collector->lock_fd >= 0)
        close(collector->lock_fd);
    credentials_unref(collector->credentials);
}
