/* restore_keys.h: writes single records of a backup into a live collection, as new versions. It
 * never deletes a record that the backup lacks, and brings back an erased one only with the option
 * `reinstate`. In a collection of objects, each key stands for a whole object. Both the plan and
 * the writes wait for the audit collector (audit_pacer.h). */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_KEYS_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_KEYS_H

#include "client/lib/object/head.h"
#include "client/lib/object/store.h"
#include "client/tools/ops/backup/restore/restore_plan.h"
#include "client/tools/ops/cluster/audit_pacer.h"
#include "client/tools/ops/erasure/guard.h"
#include "client/tools/ops/transfer/key_set.h"

enum key_action {
    KEY_ADD,       /* the collection has no record of this key */
    KEY_OVERWRITE, /* it has another value or expiry time */
    /* The actions below write nothing. */
    KEY_SAME,    /* it has the value of the backup */
    KEY_KEPT,    /* it has a record in a wanted group that the backup lacks */
    KEY_ABSENT,  /* the backup has no record of this key or group */
    KEY_ERASED,  /* the record in the backup was erased */
    KEY_EXPIRED, /* its retention or its expiry time has passed */
    KEY_CHANGED  /* somebody has written the key since the plan was made */
};

struct restored_key {
    enum key_action action;
    struct kho_result saved; /* the record in the backup, which owns its key and its value */
    struct kho_version live_version; /* for KEY_OVERWRITE: the record that is replaced */
    uint64_t saved_size, live_size;  /* of the values, or of the objects */
    struct guard_key guarded;
    bool was_erased; /* an erasure covers the key; unless the action is KEY_ERASED, it has no effect
                      */
    struct kho_version overruled; /* the erasures up to this version do not count; else zero */

    /* For an object, which is restored as a new upload. */
    struct object_head head;   /* a view of `saved`, or zero */
    struct kho_id upload;      /* zero until its marker is written */
    uint64_t uploaded;         /* the bytes of the chunks that were written */
    int upload_status;         /* the error of a chunk's write, or 0 */
    bool committed;            /* the head is written */
    bool is_locked;            /* the live head cannot be replaced (R20) */
    bool mends;                /* that head has the saved runs, so it can get lost chunks back */
    struct kho_id live_upload; /* of that head */
};

/* Returns true if the key's write reverses an erasure. */
static inline bool restore_key_is_reinstated(const struct restored_key *key)
{
    return key->overruled.counter != 0 && key->action <= KEY_OVERWRITE;
}

struct restore_keys {
    /* The caller sets these, which are borrowed, and zeroes the rest. */
    struct restore_plan *plan; /* made with the option `keys_only` */
    const struct kho_item *wanted;
    size_t wanted_count;
    bool groups; /* each wanted key selects its group, by the separator of the live collection */
    bool uuids;  /* a wanted key that is the text of a UUID may also name its 16 bytes */

    struct restored_key *keys;
    size_t count;

    /* Private. */
    struct key_forms *forms;    /* one per wanted key */
    struct selector *selectors; /* one per form of a wanted key, sorted */
    size_t selector_count;
    struct point_selection blocks; /* those that may have wanted keys */
    struct point_chain chain;      /* the item's, limited to `blocks` */
    struct key_set indexes;        /* has the index of each element of `keys` */
    struct object_store store;
    struct guard guard;
    struct audit_pacer pacer;
    struct restored_key *uploading;
};

/* Reads the chain and the live records, and sets the action of each key. It changes nothing.
 * Returns 0, OPS_EUSAGE if the backup has records for both forms of a UUID, or an error of the
 * catalog or the cluster. Call restore_keys_fini() in any case. */
int restore_keys_plan(struct restore_keys *keys, struct ops_error *error);
/* Writes each record if its key is still as planned, and otherwise updates its action. Returns 0 or
 * an error of the cluster. After KHO_ELOCKED, it has still written the keys without a lock. */
int restore_keys_write(struct restore_keys *keys, struct ops_error *error);
void restore_keys_fini(struct restore_keys *keys);

#endif
