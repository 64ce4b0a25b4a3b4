/* mirror_state.h: what a mirror stores in the target cluster: which collection is its copy, how far
 * the copy has come, and which process maintains it.
 *
 * The state is a JSON object in the reserved collection kho.mirror, under the name of the
 * mirrored collection. Every write of it is conditional, so only one process can continue from a
 * given state. That process is the holder. It rewrites the state regularly to show that it lives.
 */
#ifndef KHO_CLIENT_OPS_MIRROR_MIRROR_STATE_H
#define KHO_CLIENT_OPS_MIRROR_MIRROR_STATE_H

#include "client/ops/copy/remote.h"

enum { MIRROR_HEARTBEAT_MS = 1000, MIRROR_HOLDER_SIZE = 96 };

struct mirror_state {
    char holder[MIRROR_HOLDER_SIZE]; /* "HOST:PID:NONCE"; empty after a clean stop */
    uint8_t source[16];              /* the id of the source cluster */
    /* The id of the target collection that the mirror may write to or replace; 0 if none. */
    uint32_t named_id;
    /* Collection `named_id` has every write from before this time; 0 if it is incomplete. */
    uint64_t copied_until_ms;
    /* The collection that is being filled and will take over the name, or an empty string. The name
     * is stored before the collection is created, and the id afterwards. */
    char staging[COLLECTION_NAME_SIZE];
    uint32_t staging_id;
    uint64_t staging_since_ms;
    struct kho_feed_cursor cursor; /* how far `staging`, or else the named collection, is copied */
    /* The source's retention_s, keep_deletes_s and expiry, which apply after a promotion. */
    struct kho_collection_info settings;
};

/* The handle through which one process reads and writes the stored state of a mirror. */
struct mirror_claim {
    struct remote *target;
    const char *name;
    char self[MIRROR_HOLDER_SIZE];
    struct mirror_state state;
    struct kho_version version; /* the version of the stored state; zero if there is none */
    /* The caller may set these. mirror_claim_load() stops waiting if proceed() returns false. */
    bool (*proceed)(void *arg);
    void *arg;
};

/* Prepares access to the state of the collection `name`. `target` and `name` are borrowed. */
void mirror_claim_init(struct mirror_claim *claim, struct remote *target, const char *name);
/* Reads the state, which is zero if none is stored, and writes nothing. If it has another holder,
 * this waits until that one proves to be alive (-EBUSY) or has been silent for too long. Returns 0,
 * -EBUSY, KHO_ECANCELED, KHO_EMALFORMED or an error of the cluster. */
int mirror_claim_load(struct mirror_claim *claim);
/* Stores the state, with this process as its holder. Returns 0, -EBUSY if another process has
 * changed the state, or an error of the cluster, after which the call may be repeated. */
int mirror_claim_save(struct mirror_claim *claim);
/* These work like mirror_claim_save(), but store the state without a holder, or delete it. */
int mirror_claim_release(struct mirror_claim *claim);
int mirror_claim_delete(struct mirror_claim *claim);

/* Updates the state after a rename or a drop in the target. `named_id` is the id of the collection
 * that now has the mirrored name, or 0. Returns false if the mirror does not own that
 * collection. */
bool mirror_state_adopt(struct mirror_state *state, uint32_t named_id);

#endif
