/* erasure.h: erasing records from the disks of a secured cluster, with a receipt that proves it.
 *
 * kho_erase deletes records in a collection and in its copies in the trash. It records them in the
 * data set's ledger, so that no restore brings them back. It then asks every node to recompact the
 * files that may still hold them. By default a node starts that within a day, and aims to finish
 * within 72 hours. Until then the receipt is open. kho_receipt_advance collects the nodes' signed
 * statements until the receipt is complete (R14). kho_receipt_read verifies a receipt without a
 * cluster. The rules of kho.h for asynchronous calls apply. See node/doc/erasure.md.
 *
 * In a collection of objects, a key stands for the object of that name, with all of its current,
 * replaced and unfinished uploads. What is said of groups below then applies to these objects too,
 * except for the default deadline. Each MiB of an object is one key of the receipt. An upload that
 * is running fails. */
#ifndef KHO_ERASURE_H
#define KHO_ERASURE_H

#include <kho/kho.h>

#ifdef __cplusplus
extern "C" {
#endif

#define KHO_RECEIPT_KEYS_MAX   4096
#define KHO_RECEIPT_GROUPS_MAX 256
#define KHO_RECEIPT_SIZE_MAX   (64u << 20)
#define KHO_RECEIPT_ERROR_SIZE 512
/* The default deadline of an erasure of groups is this much longer than usual (see kho_erase). */
#define KHO_ERASE_WAIT_MAX_MS 60000u

enum {
    KHO_ERASE_NOW =
        1, /* the nodes start their recompactions at once; only an admin may ask for that */
    KHO_ERASE_GROUPS = 2,  /* each item selects its whole group, as in kho_list_group */
    KHO_ERASE_NO_KEYS = 4, /* there are no items; the nodes only recompact their files */
    /* With KHO_ERASE_GROUPS: the call ends with -EINVAL and deletes nothing if the collection has
     * no separator, or if an item's group is empty, or if the item continues after it. */
    KHO_ERASE_EXACT = 8,
    /* Also erases the keys and groups of which the cluster has nothing, because a person may be
     * only in backups. */
    KHO_ERASE_ACCEPT_ABSENT = 16,
    /* The call only makes the checks that precede the deletes, and returns no receipt. Use it if a
     * list needs several calls, and none of it may be erased unless all can. */
    KHO_ERASE_CHECK = 32
};

/* What to erase: either records of a collection, or all that is left on a drained node. */
struct kho_erasure {
    const char *collection; /* it may be the former name of a collection in the trash */
    /* 1 to KHO_RECEIPT_KEYS_MAX keys, or 1 to KHO_RECEIPT_GROUPS_MAX groups. To apply a ledger to a
     * copy, give all keys the condition KHO_IF_NEWER. Such an erasure reaches the data set's trash,
     * but no other live collection. */
    const struct kho_item *items;
    size_t count;
    unsigned flags; /* KHO_ERASE_* */
    /* If there are too many keys for one receipt, erase them in several parts. A key counts once
     * for each collection that the erasure reaches. The keys are divided by hash, and this call
     * erases those of `part`, counted from 0. `parts` is a power of two up to 32,768, and 0 means
     * 1. Doubling `parts` from n splits part p into p and p + n. */
    uint16_t part, parts;
    /* For admins: the name of a drained node, instead of a collection and items. */
    const char *node;
    uint64_t reserved[2];
};

enum kho_receipt_state {
    KHO_RECEIPT_UNVERIFIED = 0, /* the receipt was read without a CA, or memory ran out */
    KHO_RECEIPT_OPEN = 1,       /* some data directory may still hold an erased value */
    KHO_RECEIPT_COMPLETE = 2    /* no file of any node holds an erased value */
};

/* What a receipt still needs from a node. If its shards differ, the highest value applies. */
enum kho_erasure_wait {
    KHO_WAIT_NOTHING = 0,
    KHO_WAIT_RECOMPACTION =
        1, /* the node has not finished its recompaction, which starts at `due_ms` */
    KHO_WAIT_STATEMENT = 2, /* a statement is missing or outdated; `cause` may give the reason */
    KHO_WAIT_DELETION = 3,  /* the node may lack a tombstone, until a repair has run */
    KHO_WAIT_UNREACHABLE = 4,
    KHO_WAIT_LOST_DIRECTORY = 5 /* an admin must declare a former data directory destroyed */
};

struct kho_receipt_node {
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    uint8_t incarnation[16];
    enum kho_erasure_wait wait;
    int cause;       /* the error of the latest request to the node, or 0; it is not signed */
    uint64_t due_ms; /* for KHO_WAIT_RECOMPACTION, in milliseconds since 1970; it may have passed */
    uint64_t time_ms; /* when the node signed its latest statement, or 0 */
    uint64_t reserved[2];
};

struct kho_receipt_key {
    const void *key;
    size_t key_len;
    /* The version of the key's tombstone. All lower versions are erased. It is zero for a group. */
    struct kho_version version;
    /* 1 if the key has no tombstone, because its record is newer than the erasure and was kept.
     * `version` is then just below the version of that record. */
    int superseded;
    /* 1 if the key was deleted only on the condition that its record was older than the erasure. */
    int conditional;
    unsigned copy; /* 0 for the receipt's collection, or n for the n-th of its copies */
};

/* A receipt, and what it says. Later releases may append members. */
struct kho_receipt {
    const void *bytes; /* the encoded receipt, to be stored; it contains the keys as plaintext */
    size_t len;
    enum kho_receipt_state state;
    uint8_t id[16]; /* the receipt's random id, which kho_receipt_advance does not change */
    uint8_t cluster[16];
    /* The collection's name as the requester gave it; empty for a drained node. Nobody has checked
     * it, so identify the collection by `current_name` or `collection_id`. */
    const char *collection;
    const char *current_name; /* the collection's name in the receipt's map; empty if it is gone */
    uint32_t collection_id;
    int separator; /* as in struct kho_collection_info */
    /* When the erasure was requested, in milliseconds since 1970. After a clock fault, it can be
     * in the future (R15.4). All older records of `groups` count as erased, even those that `keys`
     * does not list yet. */
    uint64_t time_ms;
    /* `time_ms`, or the time of the lowest version in `keys` if that is earlier. The nodes'
     * statements cover what was written before this time. */
    uint64_t before_ms;
    const struct kho_receipt_key *keys; /* the erased keys, sorted by length, then by bytes */
    size_t key_count;
    const struct kho_receipt_key *groups; /* the erased groups' key prefixes (no separator) */
    size_t group_count;
    uint16_t part, parts;
    uint64_t epoch;     /* the epoch of the cluster map in the receipt */
    const char *signer; /* the admin who signed the receipt's map; empty in an unverified receipt */
    /* The nodes of the receipt's map, and then its lost data directories. There are none if the
     * receipt is unverified. */
    const struct kho_receipt_node *nodes;
    size_t node_count;
    /* How many *copies* the receipt covers too. They are the data set's other collections that were
     * in the trash or being filled, and those restored beside it, unless a mirror writes them.
     * `copy_key_count` entries for their keys follow those of `keys`. It covers no legal hold. */
    size_t copy_count, copy_key_count;
    int objects; /* 1 if `groups` has the names of objects instead of groups */
};

/* Receives a receipt, or NULL. The caller should store the receipt, even after an error. An
 * incomplete receipt is not an error: the status is 0 even if a minority of the nodes is
 * unreachable or refuses to sign. */
typedef void (*kho_receipt_cb)(struct kho *client, int status, const struct kho_receipt *receipt,
                               void *arg);

/* Deletes the records, and returns their receipt. It needs only the right erase, a quorum of each
 * key's replicas, and the signatures of a majority of all nodes. If it fails without a receipt,
 * some records may have been deleted; repeat the call. `cb` must not be NULL. If the data set has
 * no ledger yet, an admin's call creates it, which needs the map authority.
 *
 * If a replica of a group is unreachable, the call first waits until the cluster's time has passed
 * the versions of all earlier writes (R14.10). That can take 60 s, so the default deadline for
 * groups is 60 s longer than usual. If the deadline ends first, the status is KHO_EDEADLINE.
 *
 * If no collection of the family has a record or a tombstone of some key or group, that may be
 * mistyped. Without KHO_ERASE_ACCEPT_ABSENT, the call then ends with KHO_ENOTFOUND, and kho_denial
 * names the item. No other failure has that status.
 *
 * A tombstone can be ahead of the clocks, for example after a node's restart. The call then waits
 * for up to 25 s, but not beyond its deadline, so that the erasure covers no later put (R14.17).
 *
 * The erasure covers the collection's whole family: its original, its restored copies, and their
 * predecessors in the trash (R14.13). The call ends with KHO_EDENIED if the collection is a copy
 * whose original is in use, if it is a dropped copy and any relative is in use, or if a mirror
 * maintains a relative. kho_denial then gives the remedy.
 *
 * If a legal hold of the family has one of the keys, or a record of one of the groups, the call
 * ends with KHO_EHELD, and kho_denial names the case. It has then deleted nothing, unless the hold
 * was added during the call. None of this is checked for items with KHO_IF_NEWER, which repeat an
 * earlier erasure. No erasure ever changes a hold.
 *
 * The call itself can return KHO_EKEYSIZE or KHO_ECOLLECTIONNAME. `cb` can receive:
 * - before anything is deleted: KHO_EUNSIGNED (the cluster is not secured), KHO_EHELD, KHO_ELOCKED
 * (a record of the collection or of a relative is locked), KHO_EDENIED, KHO_ENOCOLLECTION,
 * KHO_ENOTFOUND, -E2BIG (the keys need more parts), -EXDEV (a copy has another separator, so it
 * does not have the same groups), -ENOENT (the node to erase does not exist) or -EBUSY (it still
 * has partitions);
 * - the status of a failed delete, or of a failed write to the ledger, which is KHO_EQUOTA if
 *   erasures have used up the share of the nodes' memory that services may take;
 * - if too few nodes sign: KHO_EHELD, KHO_EAUDIT, KHO_ENOTDELETED, KHO_EUNAVAILABLE or -EBUSY (a
 *   restore of the collection is unfinished). */
KHO_API int kho_erase(struct kho *client, const struct kho_erasure *erasure, uint32_t deadline_ms,
                      kho_receipt_cb cb, void *arg, kho_call_id *ret_call);

/* Asks the nodes for the statements that a receipt lacks, and returns the new receipt. The call may
 * be repeated at any time, and returns a complete receipt unchanged. It never deletes a key of the
 * receipt again. A node that was unreachable may turn out to have more keys of the receipt's
 * groups. The call deletes those that are older than the erasure, provided that the ledger has that
 * erasure. `flags` is 0 or KHO_ERASE_NOW, and the bytes are copied.
 *
 * It needs the right erase. If the receipt waits only for recompactions, an auditor can advance it
 * too, and so can a service that may write kho.health for the purpose "receipts". The call can
 * return KHO_ERECEIPT. The status can be one of kho_erase, KHO_ECLUSTER (the receipt is from
 * another cluster) or KHO_ERECEIPT (it is invalid, too few of the current nodes have signed it, or
 * the ledger lacks it). */
KHO_API int kho_receipt_advance(struct kho *client, const void *bytes, size_t len, unsigned flags,
                                uint32_t deadline_ms, kho_receipt_cb cb, void *arg,
                                kho_call_id *ret_call);

/* Decodes a receipt, and verifies it against the CA certificates in the PEM file `ca_file`.
 * `ca_file` may also be a certificate directory; the map's signer must then be in its domain, and
 * the retired CAs in its ca.old.pem count too. With NULL, nothing is verified. The bytes are
 * copied. The caller frees *ret_receipt with kho_receipt_free.
 *
 * Returns 0, -ENOMEM, KHO_ECERTFILES, or KHO_ERECEIPT if the receipt is damaged, edited or forged.
 * After an error, `ret_error` has a sentence that names the cause. */
KHO_API int kho_receipt_read(const void *bytes, size_t len, const char *ca_file,
                             struct kho_receipt **ret_receipt,
                             char ret_error[KHO_RECEIPT_ERROR_SIZE]);
/* Frees a receipt from kho_receipt_read. NULL is allowed. */
KHO_API void kho_receipt_free(struct kho_receipt *receipt);

#ifdef __cplusplus
}
#endif

#endif
