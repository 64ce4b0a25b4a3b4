/* restore_plan.h: decides what a restore will do, and changes no collection. restore.h carries it
 * out.
 *
 * Whichever point is restored, each collection gets the settings, grants and holds of the newest
 * policy that knows its data set (inventory.h). If that is the target's own policy, the backup adds
 * only its revocations, unless another cluster has saved the collection last. The target then gets
 * the holds that it has missed. If it has dropped the collection, that also gets the other
 * cluster's settings, and no grant that either cluster has withdrawn. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_PLAN_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_PLAN_H

#include "client/tools/ops/backup/repository/inventory.h"
#include "client/tools/ops/backup/restore/lost_erasures.h"
#include "client/tools/ops/backup/restore/undated.h"
#include "client/tools/ops/copy/remote.h"
#include "client/tools/ops/policy/plan.h"

/* All pointers are borrowed until restore_plan_fini(). */
struct restore_options {
    const char *dir;
    struct keyring keyring;
    const char *collection; /* NULL for the whole cluster */
    bool without_rules;     /* leave out the backup's grants, limits and auditors */
    bool allow_empty; /* for the whole cluster: also create the collections that have no backup */
    /* If this is not 0, each key gets its last saved state before this time. The policy, the holds
     * and the ledgers are the newest in any case. */
    uint64_t at_ms;
    /* If this is not 0, all later points, policies and erasures are distrusted (distrust.h). */
    uint64_t trust_until_ms;
    bool plan_only;         /* the plan will not be carried out, so it takes no backup point */
    bool erase_again;       /* the erasures win over the records that a refusal would list */
    bool reinstate;         /* the records that a refusal would list win over their erasures */
    const char *listed;     /* the digest of that list (consent.h), or NULL */
    bool accept_lost_files; /* it goes on although a ledger is incomplete */
    /* For one collection. */
    uint32_t point;              /* 0 for the latest */
    const char *name;            /* the name that it gets; see remote_check_name() */
    bool same_people, unrelated; /* the admin's word on its namesakes (namesake.h) */
    bool take_over; /* move a collection that has the name to the trash, instead of failing */
    uint32_t trusted_point; /* if not 0, the erasures after this point are distrusted (R14.15) */
    bool keys_only;         /* the collection exists, and gets single records (restore_keys.h) */
    /* Returns false to cancel. Only restore_run() calls it, between blocks. */
    bool (*proceed)(void);
    const struct ops_observer *observer;
};

enum restore_action {
    RESTORE_COPY,     /* the chain is copied into a new collection */
    RESTORE_FINISHED, /* an interrupted restore has already copied it */
    RESTORE_EMPTY,    /* it has no backup, and is created empty */
    /* The actions below create no collection. */
    RESTORE_EXISTS,   /* the target has it, and keeps it */
    RESTORE_INACTIVE, /* the same, but it is mirrored or fenced, and another cluster has saved it */
    RESTORE_DROPPED,  /* it has points, but the newest policy no longer has it */
    RESTORE_OMITTED,  /* the backup's newest policy has it, but the target has dropped it */
    RESTORE_ERASED,   /* it is a hold that has records which the target has erased */
    RESTORE_RESERVED, /* it has points, but its name is reserved, so only a copy can get them */
    RESTORE_LEDGER,   /* it is the ledger of a collection without points, and is only stored */
    RESTORE_MISSING,  /* the newest policy has it, but it has no backup */
    RESTORE_UNUSED,   /* the same, but it is an unused copy (unused_copy.h), which needs none */
    RESTORE_SUCCESSOR, /* the same, but it has replaced a collection that has a backup */
    RESTORE_STRANDED,  /* it or its original has a namesake (namesake.h) */
    RESTORE_TAKEN      /* in the target, its name belongs to another collection */
};

/* A copy has all points before `point`, and the first `blocks` blocks of that. `blocks` is
 * UINT64_MAX for all of them. `point` is NULL if nothing is known. */
struct restore_position {
    const struct catalog_entry *point;
    uint64_t blocks;
};

struct restore_item {
    enum restore_action action;
    char name[COLLECTION_NAME_SIZE];
    char filled[COLLECTION_NAME_SIZE];   /* its name while it is being filled */
    char replaced[COLLECTION_NAME_SIZE]; /* the trash name of the collection it replaces, or "" */
    /* Its `name` is not used. `id` is that in the target, once the collection exists there. */
    struct kho_collection_info settings;
    /* Those in the map of the chain's last point, without `name`; zero if that map lacks them. */
    struct kho_collection_info saved;
    struct point_chain chain;       /* `last` is NULL if it has no backup */
    uint64_t unsaved_since_ms;      /* if not 0, the chain lacks the writes from then to `at_ms` */
    struct undated_keys undated;    /* these may lack a write from before `at_ms` */
    struct restore_position copied; /* what the journal has */
    struct ledger ledger;           /* the union of its ledgers; empty for a hold or for keys */
    uint64_t
        at_stake; /* the records that `ledger` suppresses, although no erasure has deleted them */
    uint64_t
        unproven; /* the saved records that are newer than an erasure that their cluster lacked */
    struct lost_erasures lost; /* empty if an earlier item is of the same family */
    /* If erasures are distrusted: the point whose map lists the ledgers to keep. Else NULL. */
    const struct catalog_entry *trusted;
    uint64_t later_erasures;  /* the keys and groups whose erasures are distrusted */
    uint64_t records, erased; /* the results: the changes written, and those left out */
};

struct restore_plan {
    const struct restore_options *options;
    struct inventory inventory;
    struct remote remote;
    uint64_t date_ms; /* the cluster's, because this machine's clock may be too slow for ledgers */
    struct restore_item *items; /* in the restore of one collection, that is the first */
    size_t item_count;
    struct datasets namesakes; /* those of the first item that are about the same people */
    struct kho_policy wanted;  /* what the restore adds to the target's policy */
    struct policy_plan policy; /* the resulting changes */
    /* The first three are set if restore_distrusts(). */
    uint64_t trusted_ms;     /* all erasures before this time are kept */
    struct kho_policy later; /* has only the revocations that are ignored */
    bool has_new_revocation; /* the target has one that the trusted points lack */
    bool adopts_rules;       /* `wanted` has grants, limits, auditors or revocations that are new */
    bool stores_options;     /* the cluster must remember the options (repetition.h) */
    bool is_provisional;     /* a real run would first take a point, and then plan again */
};

/* Connects to the target, and makes the plan. If a restore by time replaces records, and the points
 * of a live collection end before that time, it first takes another point.
 *
 * Returns 0, KHO_ECOLLECTIONEXISTS, OPS_EUSAGE, or an error of selection.h,
 * inventory.h, repetition.h, backup_for_recovery(), room_check_load(), policy_plan_init() or the
 * cluster. Call restore_plan_fini() in any case. The plan must not be moved. */
int restore_plan_init(struct restore_plan *plan, const struct target *target,
                      const struct restore_options *options, struct ops_error *error);
void restore_plan_fini(struct restore_plan *plan);

/* Returns the map of a head. That of the target is valid until the client gets another. */
struct kho_map restore_head_map(const struct restore_plan *plan, const struct inventory_head *head);

/* Returns the name under which the admin knows the item's records. A copy's own may be new. */
static inline const char *restore_asked_name(const struct restore_plan *plan,
                                             const struct restore_item *item)
{
    return plan->options->collection != NULL ? plan->options->collection : item->name;
}

static inline bool restore_distrusts(const struct restore_plan *plan)
{
    return plan->options->trust_until_ms != 0 || plan->options->trusted_point != 0;
}

static inline bool restore_revokes(const struct restore_plan *plan)
{
    return plan->policy.result.revocation_count > plan->policy.current.revocation_count;
}

static inline bool restore_creates(const struct restore_item *item)
{
    return item->action < RESTORE_EXISTS;
}

static inline bool restore_lacks_backup(const struct restore_item *item)
{
    return item->action == RESTORE_MISSING || item->action == RESTORE_UNUSED ||
           item->action == RESTORE_SUCCESSOR;
}

/* Returns true if the collection is an unfinished copy that the item continues or replaces. */
bool restore_is_leftover(const struct restore_item *item, const struct kho_collection_info *one);

/* The *journal* says how far each copy has come. A restore of the whole cluster keeps it in the
 * collection RESTORE_JOURNAL, which exists until that restore is finished. Others use kho.health.
 */

/* Sets item->copied to what the collection `id` has of the item's chain. That is unknown unless the
 * earlier restore's chain is the start of this one. */
int restore_journal_read(struct restore_plan *plan, struct restore_item *item, uint32_t id,
                         struct ops_error *error);
/* Stores `copied` for the item's collection, and sets item->copied. */
int restore_journal_write(struct restore_plan *plan, struct restore_item *item,
                          struct restore_position copied, struct ops_error *error);

#endif
