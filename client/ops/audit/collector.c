/* collector.c: owns the requests that copy each shard's audit log into the archive (collector.h).
 *
 * Each shard is polled separately, so a slow node delays no other. Its blocks are appended as they
 * arrive, and the archive is committed a few times per second. A request acknowledges only the
 * blocks that a commit has covered.
 *
 * A shard that fails is retried. A flawed block is logged and archived, and collection goes on,
 * because a shard whose log is not collected eventually refuses all audited requests. For the same
 * reason, a block that the shard cannot read is skipped, but only after many attempts, because the
 * shard then frees it. */
#include "client/ops/audit/collector.h"

#include <inttypes.h>
#include <time.h>

#include <internal/program/logger.h>
#include <internal/proto/map_signature.h>
#include <kho/audit.h>

#include "client/cli/audit/report.h"
#include "client/cli/util/progress.h"
#include "client/ops/audit/archive/array.h"

enum { STEP_MS = 25 };
#define POLL_S        0.2
#define RETRY_S       1.0
#define COMMIT_S      0.2
#define IDLE_COMMIT_S 5.0 /* without new blocks, a commit only updates the chains' collected_ms */

/* The requests to one shard. */
struct source {
    struct collector *collector;
    uint32_t chain;
    uint64_t cursor; /* the first block to ask for */
    uint64_t acknowledged;
    /* The shard's `next` at the time `goal_ms`. The goal is 0 once the archive has reached it. */
    uint64_t goal, goal_ms;
    uint64_t asked_ms;
    double due_s;
    int error;           /* of the latest request */
    uint32_t unreadable; /* how often the shard has failed to read since its last block arrived */
    bool skipping;       /* the next response without blocks moves the cursor past one block */
    bool in_flight, done;
    bool rewound; /* source_rewind() has moved the cursor, and no block has arrived since */
};

uint64_t collector_now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

const char *collector_strerror(int status)
{
    if (status == KHO_EUNAVAILABLE)
        return "the node is unreachable; check 'kho status'";
    if (status == KHO_EDAMAGED)
        return "the node cannot write or read a block of its audit log; check its disk, and see "
               "--skip-after in 'kho help audit collect'";
    return kho_strerror(status);
}

static struct chain *chain_of(const struct source *source)
{
    return &source->collector->writer->head.chains[source->chain];
}

static json_t *source_json(const struct source *source)
{
    return json_pack("{s:s, s:i}", "node", chain_of(source)->node, "shard",
                     chain_of(source)->shard);
}

/* --- The map ---------------------------------------------------------------------------------- */

static void warn_if_not_listed(const struct map *map, const char *own_name)
{
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    for (uint32_t i = 0; i < map->security.auditor_count; i++) {
        map_auditor(&map->security, i, name);
        if (strcmp(name, own_name) == 0)
            return;
    }
    logger_event(LEVEL_WARNING, "auditor_not_listed", 0, NULL,
                 "the cluster map does not list the auditor %s, so nodes may drop blocks before "
                 "they are collected; ask an admin to run 'kho auditor add %s'",
                 own_name, own_name);
}

/* Archives the client's map if it has changed. The client has verified its signature. */
static void map_follow(struct collector *collector)
{
    struct writer *writer = collector->writer;
    const void *bytes;
    size_t len;
    struct map map;
    if (collector->error != 0 || kho_map_export(collector->connection->client, &bytes, &len) != 0 ||
        kho_load64((const uint8_t *)bytes + 32) == collector->map_hash ||
        map_decode(bytes, len, &map) != 0 || !map_is_signed(&map))
        return;
    collector->map_hash = kho_load64(map.bytes + 32);
    warn_if_not_listed(&map, writer->crypto->self.name);
    collector->error = writer_add_map(writer, &map);
    for (uint32_t i = collector->source_count; i < writer->head.chain_count; i++) {
        struct source *source = exit_if_null(calloc(1, sizeof *source));
        source->collector = collector;
        source->chain = i;
        source->cursor = chain_of(source)->sequence + 1;
        collector->sources = array_extend(collector->sources, i, sizeof source);
        collector->sources[collector->source_count++] = source;
    }
}

/* --- Responses -------------------------------------------------------------------------------- */

static void gap_log(const struct writer *writer, const struct item *item)
{
    struct gap gap = gap_of(&writer->head, item);
    struct gap_text text;
    bool broken = (gap.flaws & FLAWS_BROKEN) != 0;
    logger_event(broken ? LEVEL_ERROR : LEVEL_WARNING, broken ? "chain_broken" : "gap",
                 broken ? KHO_ECHECKSUM : 0, gap_json(&gap), "%s", gap_describe(&gap, &text));
}

static void blocks_add(struct source *source, const struct kho_audit_result *result)
{
    struct collector *collector = source->collector;
    struct item item;
    uint16_t logged = 0; /* so that a hostile node cannot flood the log */
    for (size_t at = 0; at < result->len; at += item.header.length) {
        item.block = result->blocks + at;
        int status = audit_header_decode(item.block, result->len - at, &item.header);
        KHO_ASSERT(status == 0);
        collector->error = writer_add_block(collector->writer, source->chain, &item);
        if (collector->error != 0)
            return;
        if ((item.flaws & ~logged) != 0)
            gap_log(collector->writer, &item);
        logged |= item.flaws;
        collector->blocks++;
        collector->bytes += item.header.length;
        source->cursor = item.header.sequence + 1;
        source->rewound = false;
        source->unreadable = 0;
    }
}

/* A shard that has lost the end of its log uses those sequences again. Its blocks are collected
 * from its oldest, and the first of them is then archived as a fork. */
static void source_rewind(struct source *source, const struct kho_audit_result *result)
{
    struct chain *chain = chain_of(source);
    if (!source->rewound)
        logger_event(LEVEL_ERROR, "chain_broken", KHO_EROLLEDBACK, source_json(source),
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
    logger_event(LEVEL_ERROR, "block_unreadable", KHO_EDAMAGED, source_json(source),
                 "node %s, shard %u: the node cannot read block %" PRIu64 ", so it is skipped",
                 chain_of(source)->node, chain_of(source)->shard, block);
}

static void source_failed(struct source *source, int status)
{
    struct collector *collector = source->collector;
    if (status != source->error)
        logger_event(LEVEL_WARNING, "shard_failed", status, source_json(source),
                     "cannot collect from node %s, shard %u: %s", chain_of(source)->node,
                     chain_of(source)->shard,
                     status == KHO_ENOMAP ? "it has no cluster map yet, as is normal while it joins"
                                          : collector_strerror(status));
    source->error = collector->shard_error = status;
    source->due_s = seconds_now() + RETRY_S;
    source->done = collector->once;
}

/* Notes how recent the chain is, and decides when to ask again. */
static void source_advanced(struct source *source, const struct kho_audit_result *result,
                            bool progressed)
{
    struct chain *chain = chain_of(source);
    if (source->error != 0)
        logger_event(LEVEL_INFO, "shard_recovered", 0, source_json(source),
                     "collecting from node %s, shard %u again", chain->node, chain->shard);
    source->error = 0;
    if (source->goal == 0) {
        source->goal = result->next;
        source->goal_ms = source->asked_ms - AUDIT_WINDOW_MS;
    }
    /* A crash may have lost blocks that were not written yet. The next block shows that gap. */
    source->goal = kho_min(source->goal, result->next);
    source->due_s = seconds_now() + (progressed && source->cursor < result->next ? 0 : POLL_S);
    /* A block that was skipped is a gap only once a later one is in the archive. */
    if (chain->sequence + 1 >= source->goal && !source->rewound) {
        chain->collected_ms = source->goal_ms;
        source->goal = 0;
        source->done = source->collector->once;
    } else if (!progressed && source->collector->once) {
        source_failed(source, source->rewound ? KHO_EROLLEDBACK : KHO_EDAMAGED);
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
    map_follow(collector); /* it may have the key of these blocks */
    if (collector->error != 0 || collector->finishing || chain_of(source)->departed)
        return;
    /* The attempts are RETRY_S apart, so their number does not grow while the node is away. */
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
    if (result->count > 0)
        blocks_add(source, result);
    else if (source->skipping)
        unreadable_skip(source, result);
    else if (result->next <= chain_of(source)->sequence)
        source_rewind(source, result);
    if (collector->error == 0)
        source_advanced(source, result, source->cursor != cursor);
}

/* --- Requests --------------------------------------------------------------------------------- */

static void source_ask(struct source *source)
{
    struct collector *collector = source->collector;
    const struct chain *chain = chain_of(source);
    bool fetches = !collector->finishing && !source->skipping;
    struct kho_audit_request request = {.struct_size = sizeof request,
                                        .shard = chain->shard,
                                        .first = fetches ? source->cursor : 0,
                                        .acknowledged = source->rewound ? 0 : chain->committed};
    memcpy(request.incarnation, chain->incarnation.bytes, sizeof request.incarnation);
    int status = kho_audit(collector->connection->client, &request,
                           collector->connection->deadline_ms, response_cb, source);
    if (status != 0) {
        source_failed(source, status);
        return;
    }
    source->asked_ms = collector_now_ms();
    source->acknowledged = request.acknowledged;
    source->in_flight = true;
    collector->in_flight++;
}

static void collector_commit(struct collector *collector)
{
    collector->writer->now_ms = collector_now_ms();
    if (collector->error == 0)
        collector->error = writer_commit(collector->writer);
    collector->committed_s = seconds_now();
}

void collector_step(struct collector *collector)
{
    map_follow(collector);
    if (seconds_now() - collector->committed_s >=
        (collector->writer->dirty ? COMMIT_S : IDLE_COMMIT_S))
        collector_commit(collector);
    double now_s = seconds_now();
    for (uint32_t i = 0; i < collector->source_count && collector->error == 0; i++) {
        struct source *source = collector->sources[i];
        if (!source->in_flight && !source->done && !chain_of(source)->departed &&
            now_s >= source->due_s)
            source_ask(source);
    }
    collector->writer->now_ms = collector_now_ms();
    connection_sleep(collector->connection, STEP_MS);
}

bool collector_done(const struct collector *collector)
{
    for (uint32_t i = 0; i < collector->source_count; i++)
        if (!collector->sources[i]->done && !chain_of(collector->sources[i])->departed)
            return false;
    return collector->once;
}

int collector_finish(struct collector *collector)
{
    collector->finishing = true;
    collector_commit(collector);
    for (uint32_t i = 0; i < collector->source_count && collector->error == 0; i++) {
        struct source *source = collector->sources[i];
        const struct chain *chain = chain_of(source);
        /* A shard whose disk is full needs the acknowledgement most. */
        bool responds = source->error == 0 || source->error == KHO_EDAMAGED;
        if (!source->in_flight && responds && !chain->departed &&
            source->acknowledged != chain->committed)
            source_ask(source);
    }
    while (collector->in_flight > 0)
        connection_sleep(collector->connection, 1);
    for (uint32_t i = 0; i < collector->source_count; i++)
        free(collector->sources[i]);
    free(collector->sources);
    return collector->error;
}
