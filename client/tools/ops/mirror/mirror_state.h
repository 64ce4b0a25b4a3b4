/* mirror_state.h: what a mirror stores in the target cluster about one data set: which collection
 * is its copy, how far the copy has come, which process maintains it, and the source's signed map.
 *
 * The state is a JSON object in the reserved collection kho.mirror, under the data set's id. Every
 * write of it is conditional, so only one process can continue from a given state. That process is
 * the holder. It renews the state regularly to show that it lives. The map is a second record.
 *
 * A node could forge these records. The state therefore names no collection to change, and counts
 * only for one that the target's signed map shows as MIRRORED. The map is verified before use. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_MIRROR_STATE_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_MIRROR_STATE_H

#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/copy/remote.h"
#include "client/tools/ops/erasure/ledger.h"
#include "client/tools/ops/policy/trust.h"

enum { MIRROR_HEARTBEAT_MS = 1000, MIRROR_HOLDER_SIZE = 96 };

struct mirror_state {
    char holder[MIRROR_HOLDER_SIZE]; /* "HOST:PID:NONCE"; empty after a clean stop */
    char name[COLLECTION_NAME_SIZE]; /* the name by which the collection was last selected */
    uint8_t source[16];              /* the id of the source cluster */
    uint64_t source_epoch;           /* the newest map of the source that the mirror has seen */
    uint64_t dataset;                /* the source's data set when the newest copy began */
    uint32_t source_id;              /* the id of the collection in the source */
    uint32_t copy_id;                /* the id of the complete copy, or 0 */
    uint64_t copied_until_ms;        /* that copy has every write from before this time */
    uint32_t staging_id;             /* the id of a new copy that is being filled, or 0 */
    struct kho_feed_cursor cursor;   /* how far the new copy, or else the complete one, has come */
    /* If lanes fill the new copy, how far each has come. `cursor` is then ahead of none of them, so
     * a release that ignores these members skips nothing. */
    unsigned lane_count;
    struct kho_feed_cursor lane_cursors[LANES_MAX];
    uint32_t hold_id; /* the id of the hold's copy that was last being filled, or 0 */
    struct kho_feed_cursor hold_cursor; /* how far that has come */
    int erasing;                        /* 1 if the target's ledgers may have unapplied entries */
    /* A stored state may lack these, which are then zero. */
    struct ledger_mark applied; /* while `erasing`, the target's entries up to here are applied */
    struct ledger_mark stored;  /* the target has the source's entries up to here */
    uint64_t stored_in;         /* the ledger_identity() of the target's ledgers that have them */
    bool deletions_copied;      /* for ledger_apply_new(), about the unapplied entries */
    uint32_t omitting_id; /* the id of a copy from which the ledger may have kept live records */
    /* The stored state lacks `omitting_id`, so its mirror did not copy revocations. This member is
     * not stored. */
    bool predates_marks;
};

/* A process that holds states. */
struct mirror_holder {
    struct remote *target;
    char self[MIRROR_HOLDER_SIZE];
    char silent[MIRROR_HOLDER_SIZE]; /* another holder that has been found dead */
    /* The caller may set these. mirror_claim_await() stops waiting if proceed() returns false. */
    bool (*proceed)(void *arg);
    void *arg;
};

/* The handle through which a process reads and writes one state. The caller sets the first two
 * members, and zeroes the others. */
struct mirror_claim {
    struct mirror_holder *holder;
    uint64_t dataset;
    struct mirror_state state;
    struct kho_version version; /* the version of the stored state; zero if there is none */
};

/* Gives this process a name. `target` is borrowed. */
void mirror_holder_init(struct mirror_holder *holder, struct remote *target);

/* The following functions return 0 or an error of the cluster, after which they may be repeated. */

/* Reads the state, which is zero if none is stored. It can also return KHO_EMALFORMED. */
int mirror_claim_load(struct mirror_claim *claim);
/* If the loaded state has another holder, waits until that one proves to be alive (-EBUSY) or has
 * been silent for too long. It can also return KHO_ECANCELED or KHO_EMALFORMED. */
int mirror_claim_await(struct mirror_claim *claim);
/* Stores the state, with this process as its holder. Returns -EBUSY if another process has changed
 * the state. */
int mirror_claim_save(struct mirror_claim *claim);
/* Works like mirror_claim_save(), but stores the state without a holder. */
int mirror_claim_release(struct mirror_claim *claim);
/* Describes a failure of one of these functions, and returns `status`. */
int mirror_claim_fail(const struct mirror_claim *claim, int status, struct ops_error *error);

/* Stores the source's encoded map. */
int mirror_store_map(const struct mirror_claim *claim, const void *bytes, size_t len);
/* Reads that map, whose bytes the caller frees. Its length is 0 if none is stored. */
int mirror_load_map(const struct mirror_claim *claim, struct policy_source *ret_source);

/* Returns `copy` with all settings of `source` that can change. */
struct kho_collection_info mirror_settings(const struct kho_collection_info *source,
                                           const struct kho_collection_info *copy);
/* Returns the name under which a new copy of the data set is filled. */
const char *mirror_staging_name(uint64_t dataset, char ret_name[COLLECTION_NAME_SIZE]);
/* Sets `copied_until_ms` from the cursor, but not to a future time. A restart or a clock fault in
 * the source can put the cursor ahead (R8.3, R15). */
void mirror_state_date(struct mirror_state *state);
/* Notes that the collection with this id is the data set's current one in the target. If that is
 * the new copy, it becomes the complete one. */
void mirror_state_adopt(struct mirror_state *state, uint32_t current_id);

#endif
