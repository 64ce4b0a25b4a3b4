/* import_batch.h: a batch of records being imported. kho_stat() finds the records whose
 * content hash is unchanged. That hash can be forged, so kho_get() fetches them for a comparison.
 * kho_put() then writes all that differ.
 *
 * If the keys are expected to be new, a put with KHO_IF_ABSENT comes first, which saves a round
 * trip. Only the records that it has not stored take the other steps.
 *
 * A *guarded* batch takes the steps of guard.h. It deletes a record that is unreadable, because its
 * put needs a version to depend on. Only a conditional put can keep a record's age, so an *aged*
 * batch takes the same steps, even if it asks no guard. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_BATCH_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_BATCH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/kho.h>

#include "client/tools/ops/erasure/guard.h"
#include "client/tools/ops/format/format.h"

enum { BATCH_BYTES_MAX = 1 << 20, BATCH_TRIES_MAX = 4, BATCH_CONFLICTS_MAX = 16 };

/* What a record counts towards a quota besides its value (client/doc/records.md). */
enum { BATCH_RECORD_OVERHEAD_BYTES = 48 };

enum batch_step { BATCH_CREATE, BATCH_STAT, BATCH_GET, BATCH_DELETE, BATCH_PUT };

enum slot_state {
    SLOT_WAITING,    /* waiting for a stat or a put */
    SLOT_SAME_HASH,  /* waiting for a get */
    SLOT_UNREADABLE, /* waiting for a delete */
    SLOT_STORED,
    SLOT_SKIPPED,  /* the cluster already has this value */
    SLOT_REPEATED, /* replaced by a later record with the same key */
    SLOT_PLANNED,  /* an import that is no plan would store it */
    SLOT_ERASED,   /* the ledger has its key */
    SLOT_FAILED    /* `status` gives the reason */
};

/* One record of a batch. */
struct slot {
    size_t key, key_len; /* `key` and `value` are offsets into the batch's bytes */
    size_t value, value_len;
    uint32_t expires_s, born_s;
    uint64_t line;
    enum slot_state state;
    int status;
    bool may_replace; /* the record may replace a different one */
    /* The fingerprint of the value that an earlier record of the input has stored under the key, or
     * 0. That value may always be replaced, because the last record of a key counts. It may
     * also have BATCH_KEPT_ROW instead. */
    uint64_t own;
    const struct slot *earlier;     /* the slot of the same batch that this one replaces, or NULL */
    struct kho_version own_version; /* zero unless the latest look-up has found that value */
    bool repeats;                   /* input that is read only once has had the key before */
    bool differs;                   /* it was skipped, although the collection has another value */
    bool has_earlier_row;     /* that other value is the one of a slot in the chain `earlier` */
    size_t found_bytes;       /* what the key's existing record counts towards a quota, or 0 */
    struct kho_version found; /* of that record, or zero */
    bool replaces;            /* that record has another value or expiry time */
    struct guard_key guarded;
    bool erased;   /* it gets only a stat */
    bool survives; /* it is erased, but the stat has found its value */
    bool has_token;
    struct kho_token token;
};

struct batch {
    struct batch *next; /* in one of the owner's lists of waiting batches */
    void *owner;
    uint64_t first; /* number of the batch's first record within the import */
    uint64_t last;  /* number of its last record */
    struct slot *slots;
    size_t count, capacity;
    uint8_t *bytes;
    size_t used, space;
    struct kho_item *items; /* items of the call in flight; `slot_of` maps them to slots */
    size_t *slot_of;
    size_t item_count;
    enum batch_step step;
    unsigned tries;
    bool resolving;  /* the writes in doubt are settled first, and a stat follows */
    bool guarded;    /* see above */
    bool aged;       /* a slot has a `born_s` */
    bool store_all;  /* equal records are written too */
    bool if_absent;  /* a key that has any record is skipped */
    bool checked;    /* the guard has admitted its keys since the latest stat */
    bool has_erased; /* a slot is `erased`, so the first step must be a stat */
    bool found_keys; /* the cluster already had one of the keys */
    char *denial;    /* names the missing right if a slot has KHO_EDENIED; owned, may be NULL */
};

struct batch *batch_create(void *owner, size_t capacity, uint64_t first);
void batch_destroy(struct batch *batch);
/* Copies a record into the batch, which must not be full. */
void batch_add(struct batch *batch, const struct format_record *record, uint64_t number);
bool batch_full(const struct batch *batch);

/* The *fingerprint* of a value is 62 bits of its hash, below the bits 1 and 0. It thus differs from
 * 0, from UINT64_MAX and from the number of any record. */
static inline bool batch_is_fingerprint(uint64_t number)
{
    return number >> 62 == 2;
}

/* The mark of a key whose skipped record equals one of the key's rows. The lower bits are 0 if that
 * is the latest row, and otherwise the line of the latest row. */
#define BATCH_KEPT_ROW (UINT64_C(1) << 62)
static inline bool batch_is_kept_row(uint64_t number)
{
    return number >> 62 == 1;
}

/* Returns the `own` for the next row with the key of a slot that has ended. */
uint64_t batch_own_after(const struct batch *batch, const struct slot *slot);

static inline bool batch_writes(const struct batch *batch)
{
    return batch->step == BATCH_CREATE || batch->step == BATCH_PUT;
}

/* Returns true if each put requires the version that its look-up has found. */
static inline bool batch_is_conditional(const struct batch *batch)
{
    return batch->guarded || batch->aged;
}

/* Returns true if the slot has no outcome yet. */
static inline bool slot_is_open(const struct slot *slot)
{
    return slot->state <= SLOT_UNREADABLE;
}

/* Fills `items` from the slots that wait for the current step. Returns their number. */
size_t batch_collect_waiting(struct batch *batch);
/* Applies the results of a stat or a get, and selects the next step. A record that the cluster
 * already has with the same value is marked SLOT_SKIPPED, and is not written. One that it has with
 * another value fails with KHO_ECHANGED, unless `may_replace` or `own` allows replacing it. */
void batch_apply_read_results(struct batch *batch, const struct kho_result *results, size_t count);
/* Applies the results of a delete, and selects the next step. */
void batch_apply_delete_results(struct batch *batch, const struct kho_result *results,
                                size_t count);
/* Applies the results of a put, and selects the next step. A write that is in doubt waits for a
 * retry with its token, and is repeated only if that finds that it was not applied. There are up to
 * BATCH_TRIES_MAX attempts in total. A guarded put whose key keeps changing gets
 * BATCH_CONFLICTS_MAX attempts instead, and then fails with -EBUSY. */
void batch_apply_put_results(struct batch *batch, const struct kho_result *results, size_t count);
/* Returns true if the error would affect other records too, so that the import should stop. */
bool batch_error_stops_import(int status);

#endif
