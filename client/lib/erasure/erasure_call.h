/* erasure_call.h: the state of a call that erases records or advances a receipt. erase.c drives it,
 * and erase_keys.c finds and deletes its keys. */
#ifndef KHO_CLIENT_LIB_ERASURE_ERASURE_CALL_H
#define KHO_CLIENT_LIB_ERASURE_ERASURE_CALL_H

#include "client/lib/admin/admin_call.h"
#include "client/lib/erasure/key_list.h"
#include "client/lib/erasure/receipt.h"

enum erasure_step {
    ERASE_CONNECT,    /* find the newest map, and the shards that respond */
    ERASE_SURVEY,     /* query each shard's progress, which also checks the client's rights */
    ERASE_LIST,       /* list the keys of the groups */
    ERASE_DELETE,     /* delete the keys that the receipt lacks */
    ERASE_BOUNDARIES, /* ask for the boundaries that are missing or outdated */
    ERASE_PROGRESS,   /* query each shard's progress again, now that the boundaries are signed */
    ERASE_DONE
};

/* The state of one shard during one attempt of the erasure. */
struct erasure_shard {
    struct request request;
    uint32_t node, shard;
    int status; /* 0, or an error that excludes the shard from the remaining steps */
    bool needs_boundary;
    bool has_new_boundary; /* the shard has signed a boundary in this attempt */
    bool answered;         /* a valid response has arrived, or the step needs none */
    uint64_t promised_ms;  /* the time in the highest ballot that it has promised, or 0 */

    /* How far the shard has listed the keys of the groups. */
    uint32_t group;              /* the group being listed, as an index in the claim's groups */
    struct key_fingerprint from; /* where the requested page starts */
    struct wire_list_header next;
    uint8_t body[WIRE_LIST_REQUEST + KHO_KEY_MAX];
};

struct erasure_call {
    struct admin_call base;
    unsigned flags;
    /* What the caller asked to erase: `request`, with one of `keys`, `groups` and `node`. The flag
     * `started` is set once the keys are deleted and are in the receipt. */
    struct receipt_claim request;
    struct key_list groups;
    char node[KHO_PRINCIPAL_NAME_MAX + 1];
    bool has_time_limit; /* the caller has chosen request.time_ms, up to which to erase */
    /* Not 0 while request.time_ms is ahead of the wall clocks and the shards may not know that time
     * (erasure_groups_are_fenced()). It holds client->clocks.serial from when the time was chosen.
     * No receipt is returned until this is 0, because the receipt could erase later writes. */
    uint64_t clock_serial;
    /* The time in the highest ballot that the groups' replicas had promised when they first listed
     * the groups, or 0 before that. No write from before this call has a later version. */
    uint64_t promised_ms;
    bool started;
    struct receipt *given; /* the receipt to advance, until it has been verified */
    struct receipt *receipt;
    /* True if this call has created the receipt, or a majority of the current nodes signed it. */
    bool authentic;
    /* Set once all shards have listed the groups, in this call and before any signed a boundary. */
    bool all_listed;

    struct key_list keys;  /* the keys to delete and then add to the receipt */
    struct call *deleting; /* the delete in flight, or NULL */
    bool has_deleted;

    enum erasure_step step;
    unsigned retries;
    uint64_t map_hash;            /* hash of the map that this attempt uses */
    bool outdated;                /* the map has changed during the attempt */
    struct erasure_shard *shards; /* in the order of the receipt's slots */
    uint32_t shard_count, waiting;
    int error; /* if not 0, the call fails with this error when the step ends */
};

/* --- erase.c ---------------------------------------------------------------------------------- */

/* Replaces the call's receipt with one for this claim and the client's map. It keeps the statements
 * that remain valid. Returns 0 or an error of receipt_create(). */
int erasure_rebuild(struct client *client, struct erasure_call *call,
                    const struct receipt_claim *claim);
/* Continues after the delete has ended with `status`. */
void erasure_deleted(struct client *client, struct erasure_call *call, int status,
                     struct kho_now now);

/* --- erase_keys.c ----------------------------------------------------------------------------- */

/* Fills in the shard's next LIST request. Returns false if it has listed all of its groups. */
bool erasure_list_request(const struct erasure_call *call, struct erasure_shard *shard);
/* Adds the keys in one frame of the response to call->keys. */
void erasure_list_frame(struct client *client, struct erasure_call *call,
                        struct erasure_shard *shard, const struct wire_header *header,
                        const uint8_t *body, size_t len);
/* Moves the shard to its next page, after a complete response. */
void erasure_list_continue(struct erasure_shard *shard);
/* Ends the listing, and sets the conditions for deleting call->keys. Returns 0, -E2BIG, or
 * KHO_EUNAVAILABLE if too few replicas of some group have responded. Returns -EAGAIN if the erasure
 * must start again after the clocks have passed call->promised_ms. */
int erasure_list_end(struct client *client, struct erasure_call *call);
/* Returns true if later writes to the groups will have versions above the receipt's time. If that
 * time is ahead of the wall clocks, a quorum of each group's replicas must have received the limit
 * clock and then signed a boundary (R15.4). */
bool erasure_groups_are_fenced(const struct client *client, const struct erasure_call *call);

/* Starts to delete call->keys. Returns 1 if erasure_deleted() will follow, 0 if nothing needs to be
 * deleted, or an error. */
int erasure_delete(struct client *client, struct erasure_call *call, struct kho_now now);
void erasure_delete_stop(struct client *client, struct erasure_call *call);
/* Moves the deleted keys into the receipt. Returns 0, -ENOMEM or -E2BIG. */
int erasure_add_keys(struct client *client, struct erasure_call *call);

#endif
