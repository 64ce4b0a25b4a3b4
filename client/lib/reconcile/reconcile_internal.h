/* reconcile_internal.h: declarations shared by reconcile.c (windows, votes and decisions),
 * reconcile_copy.c (reads and writes) and reconcile_settle.c (versions that are not chosen). */
#ifndef KHO_CLIENT_LIB_RECONCILE_RECONCILE_INTERNAL_H
#define KHO_CLIENT_LIB_RECONCILE_RECONCILE_INTERNAL_H

#include "client/lib/reconcile/reconcile.h"

/* The state of one key in the batch that is being reconciled. */
struct reconcile_slot {
    bool finished;
    bool needs_probe; /* the key needs a probe, or another one */
    uint8_t probe_count;
    replica_mask_t probed; /* replicas that have responded to the probe */
    /* Replicas that have the newest version and its value, and have not failed to supply it. */
    replica_mask_t sources;
    replica_mask_t targets; /* replicas that need a copy */
    const uint8_t *bytes;   /* the encoded record, while it waits to be copied */
    uint32_t len;           /* size of `bytes`, or of the record that a quorum read will fetch */
    /* Equals `bytes` if the slot must free the record; NULL if the record is borrowed. */
    uint8_t *owned_bytes;
    /* Set if the key's newest version may be neither delivered nor copied. Its record is then read
     * only to learn the key, which is then read from a quorum (settle.h). */
    bool must_settle;
    /* In a repair, the version that a replica must reach to be complete. */
    struct version at_least;
    uint8_t *key; /* the key (owned) while it waits for a quorum read, else NULL */
    uint16_t key_len;
    int refusal; /* the first error with which a copy was refused */
    /* The entry's `have`, `version` and `state` as the owner listed them, before any probe. */
    replica_mask_t listed;
    struct version listed_version;
    uint8_t listed_state;
    struct wire_probe_response reported[REPLICA_INDEXES_MAX];
};

static inline replica_mask_t reconcile_all(const struct reconcile *reconcile)
{
    return placements_all(reconcile->placements);
}
/* Returns the replicas that are neither skipped nor failed. */
static inline replica_mask_t reconcile_active(const struct reconcile *reconcile)
{
    return reconcile_all(reconcile) & (replica_mask_t) ~(reconcile->skip | reconcile->failed);
}
static inline struct reconcile_entry *reconcile_entry_of(const struct reconcile *reconcile,
                                                         const struct reconcile_slot *slot)
{
    return &reconcile->entries[reconcile->first + (uint32_t)(slot - reconcile->slots)];
}

/* Returns true if `holders` is a quorum, so that a version which they have may be copied (R8). */
static inline bool reconcile_is_chosen(const struct reconcile *reconcile, replica_mask_t holders)
{
    return placement_has_quorum(reconcile->placements.previous, holders) ||
           reconcile->loss_accepted || KHO_MUTATION(repair_copies_unchosen);
}
/* Makes a listing settle a key that too few replicas have, because only repair copies (R8.8). */
static inline void reconcile_avoid_copy(const struct reconcile *reconcile,
                                        struct reconcile_slot *slot)
{
    if (!reconcile->by_quorum || slot->targets == 0)
        return;
    slot->must_settle = true;
    slot->targets = 0;
}
/* Returns true if replica `k` has responded to the probe with a version of the key. */
static inline bool reconcile_reported_version(const struct reconcile_slot *slot, uint32_t k)
{
    return (slot->probed & replica_bit(k)) != 0 && slot->reported[k].state != WIRE_ABSENT &&
           slot->reported[k].state != WIRE_UNKNOWN;
}

void reconcile_set_phase(struct reconcile *reconcile, enum reconcile_phase to);
void reconcile_end(struct client *client, struct reconcile *reconcile, int status,
                   struct kho_now now);
/* Handles a failed request to replica `k`. Returns true if the failure ended the whole
 * reconciliation. */
bool reconcile_replica_failed(struct client *client, struct reconcile *reconcile, uint32_t k,
                              int status, struct kho_now now);
/* Delivers a record to the owner. Then buffers it if some replica needs a copy, and otherwise
 * finishes the key. Returns false if memory runs out. */
bool reconcile_use_record(struct client *client, struct reconcile *reconcile,
                          struct reconcile_slot *slot, const struct record *record,
                          struct kho_now now);
/* Sends the buffered records to the replicas that lack them. Calls reconcile_next() when done. */
void reconcile_write(struct client *client, struct reconcile *reconcile, struct kho_now now);
/* Releases the record or key that the slot has buffered. */
void reconcile_release_record(struct client *client, struct reconcile *reconcile,
                              struct reconcile_slot *slot);
void reconcile_finish(struct client *client, struct reconcile *reconcile,
                      struct reconcile_slot *slot, int status);
/* For a key whose newest version is a tombstone, removes from `targets` each replica that lacks the
 * key and whose purge watermark is at or above the tombstone. Such a replica needs no copy (R7). */
void reconcile_skip_purged(const struct reconcile *reconcile, struct reconcile_slot *slot);
/* Sets the deadline for a new round of requests, if each request has its own timeout. */
void reconcile_renew_deadline(struct reconcile *reconcile, struct kho_now now);
/* After a phase has ended, starts the next phase or batch of keys, or ends the reconciliation. */
void reconcile_next(struct client *client, struct reconcile *reconcile, struct kho_now now);

#endif
