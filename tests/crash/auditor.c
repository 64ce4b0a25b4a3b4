/* auditor.c: drives and checks the audit log of a story (see auditor.h). */
#include "tests/crash/auditor.h"

enum { ACCESS_MS = 20, COLLECT_EVERY_MS = 8 * ACCESS_MS, READ_ATTEMPTS = 100 };

static const uint8_t NAME[MAP_AUDITOR] = "auditor";

static struct kho_now clock_of(const struct auditor *auditor, struct kho_now now)
{
    return (struct kho_now){.mono_ns = now.mono_ns + auditor->ahead_ms * 1000000,
                            .wall_ms = now.wall_ms + auditor->ahead_ms};
}

void auditor_start(struct auditor *auditor, const struct shard_options *options,
                   struct shard_env *env, const struct file_found *files, size_t count)
{
    if (options->audit_bytes_max == 0)
        return;
    fake_crypto_init(&auditor->crypto, KHO_ROLE_NODE, "a", 1);
    auditor->options = *options;
    auditor->options.crypto = &auditor->crypto.crypto;
    int error = audit_log_create(&auditor->options, env, &auditor->log);
    KHO_ASSERT(error == 0);
    audit_log_start(auditor->log, files, count);
}

void auditor_fini(struct auditor *auditor)
{
    audit_log_destroy(auditor->log);
    auditor->log = NULL;
}

bool auditor_starting(const struct auditor *auditor)
{
    return auditor->log != NULL && auditor->log->phase < AUDIT_IDLE;
}

void auditor_step(struct auditor *auditor, const struct map *map, struct kho_now now)
{
    struct audit_log *log = auditor->log;
    if (log == NULL)
        return;
    if (map != NULL && !auditor_starting(auditor) && map->epoch != log->map.epoch) {
        struct map listing = *map;
        listing.security.auditor_count = 1;
        listing.security.auditors = NAME;
        audit_log_apply_map(log, &listing, clock_of(auditor, now));
    }
    audit_log_step(log, clock_of(auditor, now));
}

void auditor_completed(struct auditor *auditor, struct op *op, struct kho_now now)
{
    const struct audit_state *state = &auditor->log->state;
    struct trail *trail = auditor->trail;
    audit_log_completed(auditor->log, op, clock_of(auditor, now));
    if (trail == NULL || state->next - 1 <= trail->durable)
        return;
    KHO_ASSERT(state->next <= TRAIL_BLOCKS);
    trail->durable = state->next - 1;
    memcpy(trail->hashes[trail->durable], state->hash, CRYPTO_DIGEST_SIZE);
}

void auditor_access(struct auditor *auditor, struct kho_now now)
{
    struct audit_log *log = auditor->log;
    char text[700]; /* so that a write has several sectors */
    if (log == NULL)
        return;
    memset(text, 'a', sizeof text - 1);
    text[sizeof text - 1] = '\0';
    if (audit_log_ready(log, 0, clock_of(auditor, now)))
        auditor->trail->running |=
            audit_log_event(log, AUDIT_ACTION_ADMIN, NULL, 0, text, clock_of(auditor, now));
    auditor->ahead_ms += ACCESS_MS;
    if (auditor->ahead_ms % COLLECT_EVERY_MS != 0 || log->phase != AUDIT_RUNNING)
        return;
    auditor->trail->acknowledged = audit_log_next(log) - 1;
    audit_log_acknowledge(log, (const char *)NAME, auditor->trail->acknowledged);
    (void)audit_log_publish(log, log->state.next);
}

void auditor_stop(struct auditor *auditor, struct kho_now now)
{
    if (auditor->log == NULL)
        return;
    auditor->trail->running = false;
    audit_log_stop(auditor->log, clock_of(auditor, now));
}

/* --- Checks ----------------------------------------------------------------------------------- */

static bool differs_from_trail(const struct trail *trail, uint64_t sequence, const uint8_t *hash)
{
    static const uint8_t unknown[CRYPTO_DIGEST_SIZE];
    return sequence <= trail->durable &&
           memcmp(trail->hashes[sequence], unknown, sizeof unknown) != 0 &&
           memcmp(trail->hashes[sequence], hash, CRYPTO_DIGEST_SIZE) != 0;
}

const char *auditor_check_head(const struct auditor *auditor, const struct trail *trail)
{
    const struct audit_log *log = auditor->log;
    if (log == NULL)
        return NULL;
    if (log->phase != AUDIT_IDLE)
        return "the audit log did not start";
    if (log->state.next <= trail->durable)
        return "a durable audit block was lost";
    if (differs_from_trail(trail, log->state.next - 1, log->state.hash))
        return "the head of the audit log has changed";
    return trail->running && !log->state.running ? "a crash looks like a clean stop" : NULL;
}

const char *auditor_check_chain(struct auditor *auditor, const struct trail *trail,
                                void (*run)(void *argument), void *argument)
{
    struct audit_log *log = auditor->log;
    uint8_t hash[CRYPTO_DIGEST_SIZE];
    if (log == NULL)
        return NULL;
    run(argument);
    if (log->phase != AUDIT_RUNNING)
        return trail->durable > 0 ? "the audit log does not run" : NULL;
    auditor->ahead_ms += AUDIT_WINDOW_MS; /* so that the note about the start is written */
    run(argument);
    uint64_t next = log->buffer.next;
    (void)audit_log_publish(log, next);
    run(argument);
    for (uint64_t sequence = trail->acknowledged + 1; sequence < next; sequence++) {
        struct crypto_bytes block;
        struct audit_header header;
        int status = audit_log_read(log, sequence, &block);
        for (uint32_t i = 0; i < READ_ATTEMPTS && status == -EAGAIN; i++) {
            run(argument);
            status = audit_log_read(log, sequence, &block);
        }
        if (status != 1 || audit_header_decode(block.data, block.len, &header) != 0)
            return "an audit block cannot be read";
        bool first = sequence == trail->acknowledged + 1;
        if (header.sequence != sequence ||
            differs_from_trail(trail, sequence - 1, header.previous) ||
            (!first && memcmp(header.previous, hash, sizeof hash) != 0) ||
            audit_block_verify(&auditor->crypto.crypto, block.data, &header, hash) != 0)
            return "the chain of audit blocks is broken";
    }
    return NULL;
}
