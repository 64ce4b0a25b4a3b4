/* auditor.h: runs an audit log beside a runner's store, and plays its auditor. The two share one
 * directory, as in a shard.
 *
 * The trail records what the log has promised during a story. After any power cut, the log must
 * start, keep each durable block that the auditor has not acknowledged, continue its chain, and
 * show that entries may be missing (R13). */
#ifndef KHO_TESTS_CRASH_AUDITOR_H
#define KHO_TESTS_CRASH_AUDITOR_H

#include "node/audit/audit_log.h"
#include "tests/lib/fake_crypto.h"

enum { TRAIL_BLOCKS = 1024 };

struct trail {
    uint64_t durable;      /* the last block that the log has reported as durable, or 0 */
    uint64_t acknowledged; /* the last block that the auditor has collected, or 0 */
    bool running;          /* the log has accepted an entry, and has not been told to stop since */
    /* By sequence, the hash of the last block of each write; zeros for other blocks. */
    uint8_t hashes[TRAIL_BLOCKS][CRYPTO_DIGEST_SIZE];
};

struct auditor {
    struct audit_log *log; /* NULL if the run is not audited */
    struct shard_options options;
    struct fake_crypto crypto;
    struct trail *trail; /* borrowed; NULL if nothing is recorded */
    /* The log's clock runs faster than the store's, so that it writes blocks in every story. */
    uint64_t ahead_ms;
};

/* Starts the log's recovery, unless options->audit_bytes_max is 0. */
void auditor_start(struct auditor *auditor, const struct shard_options *options,
                   struct shard_env *env, const struct file_found *files, size_t count);
void auditor_fini(struct auditor *auditor);
/* Returns true while the log's recovery is running. */
bool auditor_starting(const struct auditor *auditor);
/* Lets the log queue its ops. `map` is that of a store that serves, or NULL. */
void auditor_step(struct auditor *auditor, const struct map *map, struct kho_now now);
void auditor_completed(struct auditor *auditor, struct op *op, struct kho_now now);
/* Logs one access, and collects the log after every few. */
void auditor_access(struct auditor *auditor, struct kho_now now);
void auditor_stop(struct auditor *auditor, struct kho_now now);

/* Checks a log whose recovery has just ended. Returns NULL, or a description of the violation. */
const char *auditor_check_head(const struct auditor *auditor, const struct trail *trail);
/* Checks the blocks of a running log that were not acknowledged. It calls `run` to complete the
 * log's ops. Returns NULL, or a description of the violation. */
const char *auditor_check_chain(struct auditor *auditor, const struct trail *trail,
                                void (*run)(void *argument), void *argument);

#endif
