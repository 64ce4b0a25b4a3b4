/* mode.h: what differs between the modes of a collection.
 *
 * A call gets its mode once, when its collection is found in the map. The code in kv/ batches,
 * queues, sends, hedges and retains, and leaves every decision about versions to this table.
 * client/register and client/cas each provide one. */
#ifndef KHO_CLIENT_KV_MODE_H
#define KHO_CLIENT_KV_MODE_H

#include "client/kv/types.h"

struct reader_view;

struct kv_mode {
    /* Checks that the collection can do what the call's items ask for, and sets up the call's
     * `mode_state`. Returns 0, KHO_EMODE, KHO_ENOEXPIRY or -ENOMEM. */
    int (*bind)(struct client *client, struct kv_call *call,
                const struct map_collection *collection);
    /* Returns how many replicas must report the same version for a read to end at once. */
    uint8_t (*agreement)(const struct kv_call *call);

    /* Starts a key op whose replica ops are fresh, or restarts it under a new map. */
    void (*start)(struct client *client, struct key_op *key_op, struct kho_now now);
    /* Runs before a running key op is aborted or restarted, while its replica ops are intact. For a
     * write, it leaves the caller's record in the key op, and sets `sent_before` if a replica may
     * have stored that record. */
    void (*withdraw)(struct key_op *key_op);
    /* The request with which a retained write is sent again under a new map. */
    enum replica_op_kind retained_kind;

    /* Takes the next action in the phases QUERY and WRITE, after a replica became unavailable. */
    void (*check_quorum)(struct client *client, struct key_op *key_op, struct kho_now now);
    /* Handles the response to a PROBE or a PREPARE in the phase QUERY. For a PROBE, only
     * `response->probe` is set. */
    void (*query_response)(struct client *client, struct replica_op *replica_op,
                           const struct wire_prepare_response *response, bool suspect,
                           uint64_t wall_ms, struct kho_now now);
    /* Handles the response to a write in the phase WRITE, or to a retained write. */
    void (*write_response)(struct client *client, struct replica_op *replica_op, int status,
                           struct kho_now now);
    /* Takes the next action of a read that has the votes of a quorum. */
    void (*read_decide)(struct client *client, struct key_op *key_op, struct reader_view *view,
                        struct kho_now now);
    /* Runs when the call's timer expires before the deadline. It is NULL if the mode never sets
     * that timer. */
    void (*timer)(struct client *client, struct kv_call *call, struct kho_now now);
};

#endif
