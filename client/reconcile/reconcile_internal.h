/* mend_slot.h: the inside of a mend, shared by mend.c (windows, votes, what is to be done) and
 * mend_copy.c (reading and writing). */
#ifndef KHO_CLIENT_MEND_SLOT_H
#define KHO_CLIENT_MEND_SLOT_H

#include "client/reconcile/reconcile.h"

/* One entry of the window. */
struct mend_slot {
    bool settled;
    bool again;           /* to be probed, or probed anew */
    uint8_t tries;        /* probes so far */
    columns_t probed;     /* columns that told their state */
    columns_t sources;    /* columns that have the version and its value, not yet tried */
    columns_t targets;    /* columns that shall get it */
    const uint8_t *bytes; /* the record, while it waits to be copied */
    uint32_t len;
    uint8_t *held; /* the same, or NULL: the owner lends it */
    int refusal;   /* of a copy, the first */
    /* What the owner listed: columns that have this version. */
    columns_t listed;
    struct version listed_version;
    uint8_t listed_state;
    struct wire_probe_answer told[COLUMNS_MAX];
};

static inline columns_t mend_all(const struct mend *mend)
{
    return layouts_all(mend->layouts);
}
/* Columns that still take part. */
static inline columns_t mend_here(const struct mend *mend)
{
    return mend_all(mend) & (columns_t) ~(mend->skip | mend->gone);
}
static inline struct mend_entry *mend_entry_of(const struct mend *mend,
                                               const struct mend_slot *slot)
{
    return &mend->entries[mend->first + (uint32_t)(slot - mend->slots)];
}

void mend_move(struct mend *mend, enum mend_phase to);
void mend_end(struct client *client, struct mend *mend, int status, struct kho_now now);
/* A column's request failed. True: that ended the whole mend. */
bool mend_column_failed(struct client *client, struct mend *mend, uint32_t k, int status,
                        struct kho_now now);
/* Lets go of a slot's record. */
void mend_forget(struct client *client, struct mend *mend, struct mend_slot *slot);
void mend_settle(struct client *client, struct mend *mend, struct mend_slot *slot, int status);
/* Takes from the targets those that must not get a tombstone, since they dropped it, or a later
 * one, already (R7). */
void mend_spare_floors(const struct mend *mend, struct mend_slot *slot);
/* A round of requests begins, which have their own time. */
void mend_round(struct mend *mend, struct kho_now now);
/* A phase is over: what comes next? */
void mend_next(struct client *client, struct mend *mend, struct kho_now now);

#endif
