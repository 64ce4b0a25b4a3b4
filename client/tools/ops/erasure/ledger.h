/* ledger.h: reads, stores and applies the ledgers of a data set's erasures (R14).
 *
 * A `struct ledger` is the union of any number of ledgers, in memory. It *suppresses* the values
 * that are older than an erasure of their key or group. Whoever makes old contents live fills it
 * from all ledgers within reach, and then leaves out or erases what it suppresses.
 *
 * A data set's ledgers grow for ever. Routine work therefore loads only the entries since a *mark*,
 * or looks up single keys (ledger_view.h). Several threads may read a ledger that none changes.
 *
 * The functions with a connection block. They return 0, or a negative status with `error` filled
 * in, and are safe to repeat. They also work in an insecure cluster. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_H

#include <internal/proto/erasure.h>

#include "client/tools/ops/erasure/ledger_filter.h"
#include "client/tools/ops/erasure/walk.h"

/* The end of a message about live records that a ledger suppresses. */
#define LEDGER_ADVICE                                                                              \
    "unless receipts explain that, follow 'An eraser's key is stolen' in the runbook"

/* How far a data set's ledgers in one cluster have been read. A zeroed mark is their start, and so
 * is one with another identity. */
struct ledger_mark {
    uint64_t identity; /* of ledger_identity() */
    uint64_t until_ms; /* by the nodes' clocks */
};

/* A list of items that own their keys. */
struct ledger_items {
    struct kho_item *items;
    size_t count;
};

/* A zeroed struct is empty. */
struct ledger {
    size_t count;   /* the number of distinct keys and groups */
    size_t refused; /* records that ledger_add() has ignored; the caller should warn of them */
    char name[KHO_NAME_MAX + 1]; /* set by ledger_name_after(); otherwise empty */
    uint64_t date_ms;            /* the cluster's time if the caller has set it, for ledger_add() */
    /* If this is set, ledger_add() and the loads skip the entries that it rejects. It is borrowed.
     */
    struct ledger_filter *filter;
    /* If this is set, they also skip the entries for which it returns true. */
    bool (*is_known)(void *known_arg, const struct ledger_entry *entry);
    void *known_arg;
    /* Unless this is 0, ledger_load() skips the entries dated or stored from this time on. */
    uint64_t before_ms;
    /* If this is set, it is called between pages, and returns false to cancel. */
    bool (*proceed)(void *arg);
    void *arg;
    const struct ops_observer *lister; /* if this is set, a count names each record to it */
    bool after_loss; /* ledger_apply() recompacts at once, and receipts fail until then (R16.6) */
    /* Counting and applying read only the keys and groups that ledger_locate() has found, instead
     * of listing the collection. A new entry clears this. */
    bool located_only;

    /* Private state. */
    struct ledger_slot *slots; /* a hash table with `capacity` slots */
    size_t capacity;
    uint64_t newest;          /* the highest counter; later records need no lookup */
    uint16_t separators[257]; /* the distinct separators in the entries of groups and objects */
    size_t separator_count;
    struct ledger_items located; /* the keys that ledger_locate() has found */
};

/* Frees the ledger's memory, and leaves it empty. */
void ledger_fini(struct ledger *ledger);

/* Adds the entry in the key of a ledger collection's record, which may come from a backup. Returns
 * true if the union has changed. A key that is no entry, or whose version is far ahead of both this
 * machine's clock and `date_ms`, is only counted in `refused`. Such an entry could suppress a
 * record that is yet to be written. */
bool ledger_add(struct ledger *ledger, const void *key, size_t key_len);
/* Adds an entry whose version the nodes have bounded. Returns true if the union has changed. */
bool ledger_add_entry(struct ledger *ledger, struct ledger_entry entry);
void ledger_add_all(struct ledger *ledger, const struct ledger *other);
/* Makes the ledger suppress the head and the uploads of an object below `version`. */
void ledger_add_object(struct ledger *ledger, const void *name, size_t name_len,
                       struct kho_version version);
/* Makes the ledger suppress the record with this version, or the object of which it is the head. */
void ledger_add_above(struct ledger *ledger, const void *key, size_t key_len,
                      struct kho_version version, bool is_object);
/* Returns true if the value with this key and version is erased. The version zero matches every
 * erasure of the key. Never ask this about the records of a hold. */
bool ledger_suppresses(const struct ledger *ledger, const void *key, size_t key_len,
                       struct kho_version version);
/* Returns true if the record's key has been erased, whatever its version is. Of `objects`, only
 * the heads count, because each upload has chunks with other keys. */
bool ledger_has_key(const struct ledger *ledger, const struct kho_result *record, bool objects);
/* Works like ledger_suppresses() for a record of this collection, which may be NULL. An entry from
 * the time of the record's lock does not count, because no erasure can have written it (R20). One
 * from a gap in that lock counts only if the cluster has stored it then, as `before_ms` shows. */
bool ledger_suppresses_in(const struct ledger *ledger, const struct kho_collection_info *collection,
                          const struct kho_result *record);
/* Returns the version below which the key's values are erased, or zero. */
struct kho_version ledger_erased_below(const struct ledger *ledger, const void *key,
                                       size_t key_len);
/* Returns true if the ledger has the entry, or one with a higher version for its key or group. */
bool ledger_implies(const struct ledger *ledger, const struct ledger_entry *entry);
/* Returns true if `ledger` has a later erasure of the key than `other`. Where only `other` was
 * known, not even a newer value is then proof of a new registration (R14.19). */
bool ledger_is_unknown_to(const struct ledger *ledger, const struct ledger *other, const void *key,
                          size_t key_len);
/* Returns the number of keys and groups for which `ledger` suppresses more than `other`. */
size_t ledger_count_beyond(const struct ledger *ledger, const struct ledger *other);

/* Returns the data set's ledger collection with this index (from 0) in the client's map, or NULL.
 * The ledgers of a copy include those of its originals. The result is valid as long as one of
 * kho_cluster(). */
const struct kho_collection_info *ledger_find(const struct connection *connection, uint64_t dataset,
                                              size_t index);
/* Returns the data set whose ledger has the erasures of the whole family in a cluster with this
 * policy. */
uint64_t ledger_root_of(const struct kho_policy *policy, uint64_t dataset);
/* Returns identity_dataset_of() for the client's map, or 0 if it has none. */
uint64_t ledger_dataset_of(const struct connection *connection, const char *name);
/* Works like ledger_dataset_of() for a collection of the data set `incoming` that a restore or a
 * mirror brings. The result is 0 unless the name is a relative's or a namesake's. */
uint64_t ledger_dataset_for(const struct connection *connection, const char *name,
                            uint64_t incoming);
/* Adds the entries of all ledgers of the data set in the newest map. There may be none. It needs
 * the right `list` on the data set's collection. */
int ledger_load(struct ledger *ledger, struct connection *connection, uint64_t dataset,
                struct ops_error *error);
/* Returns a number that changes if the data set gains or loses a ledger in the client's map, or if
 * one of them loses data. It is 0 if there is no ledger. */
uint64_t ledger_identity(const struct connection *connection, uint64_t dataset);
/* Visits the entries that the ledgers in the client's map have got since the mark, and perhaps some
 * earlier ones. On success, it advances the mark. */
int ledger_walk_since(struct walk walk, struct connection *connection, uint64_t dataset,
                      struct ledger_mark *mark, struct ops_error *error);
/* Does the same, and adds those entries to the ledger. */
int ledger_load_since(struct ledger *ledger, struct connection *connection, uint64_t dataset,
                      struct ledger_mark *mark, struct ops_error *error);
/* Performs the deletes that store placeholders, and gives each item that has stored one the version
 * of its result. Returns 0 or a status, and fills in no error. */
int ledger_put_placeholders(struct connection *connection, const char *name, struct kho_item *items,
                            size_t count);
/* For a copy that has no collection in the cluster. If ledger_store() creates a ledger of its own,
 * that is named after the collection that it has in another cluster's map (former_names.h). */
void ledger_name_after(struct ledger *ledger, const void *map, size_t len, uint64_t dataset);
/* Writes the entries that the data set's ledgers lack, and creates a ledger if one is needed. It
 * erases nothing. It needs an admin. */
int ledger_store(const struct ledger *ledger, struct connection *connection, uint64_t dataset,
                 struct ops_error *error);
/* Creates the name markers (name_marker.h) that the data set has in another cluster's encoded map.
 * It does nothing if the data set has no ledger of its own here. It needs an admin. */
int ledger_adopt_markers(struct connection *connection, uint64_t dataset, const void *map,
                         size_t len, struct ops_error *error);
/* Returns 1 if ledger_store() would add an entry to the data set, else 0 or an error. */
int ledger_adds_to(const struct ledger *ledger, struct connection *connection, uint64_t dataset,
                   struct ops_error *error);

/* The numbers of entries whose keys are unknown. Those of objects count as groups. */
struct ledger_unlocated {
    size_t keys, groups;
};
/* Finds the keys behind the entries' hashes among the changes of the collection since the oldest
 * entry, because an erasure deletes before it writes its entries. An entry stays unlocated if it is
 * forged, if its group was empty, if its tombstones were purged, or if the feed fails. */
struct ledger_unlocated ledger_locate(struct ledger *ledger, struct connection *connection,
                                      const char *name);
/* Adds to *count the records of the collection `name` that the ledger suppresses. An erasure
 * deletes before it writes its entries, so there are none unless an entry is forged, comes from
 * another cluster, or is that of a group whose erasure has further parts. It lists all keys, unless
 * the ledger is empty or `located_only`. */
int ledger_count_suppressed(const struct ledger *ledger, struct connection *connection,
                            const char *name, uint64_t *count, struct ops_error *error);
/* Does the same for the data set's collections and copies, in use or in the trash. It needs an
 * admin. */
int ledger_count_at_stake(const struct ledger *ledger, struct connection *connection,
                          uint64_t dataset, uint64_t *count, struct ops_error *error);

/* Erases the records of the ordinary collection `name` that the ledger suppresses: it deletes them
 * with KHO_IF_NEWER, and makes the nodes recompact their files. The same records are erased in the
 * data set's trash, but never in another live collection. It lists all keys of the collection,
 * like a count. It adds the number of erased records to *erased, and reports progress
 * to the observer; both may be NULL. It needs an admin. */
int ledger_apply(struct ledger *ledger, struct connection *connection, const char *name,
                 const struct ops_observer *observer, uint64_t *erased, struct ops_error *error);
/* Applies all ledgers of the collection `name` likewise, because a lost tombstone lets an older
 * value return. If one has, the nodes recompact at once (R16.6). */
int ledger_apply_after_loss(struct connection *connection, const char *name,
                            const struct ops_observer *observer, struct ops_error *error);
/* Works like ledger_apply(), for each of the data set's ordinary collections in the trash, and for
 * the copies that were made of it (family.h). */
int ledger_apply_to_copies(struct ledger *ledger, struct connection *connection, uint64_t dataset,
                           const struct ops_observer *observer, struct ops_error *error);
/* Makes all nodes recompact their files, if one may have missed that in a ledger_apply(). Call it
 * after each repair that has reached all nodes and collections. *seen starts zeroed, and is kept
 * between the calls. After a failure, the next call tries again. It needs an admin. */
void ledger_catch_up(struct connection *connection, struct kho_version *seen);

/* --- For a copy that follows its source --------------------------------------------------------
 */

/* Declares that the present entries have been applied, for example by an earlier process. */
void ledger_mark_applied(struct ledger *ledger);
/* Returns true if some entry has not been applied yet. */
bool ledger_has_new(const struct ledger *ledger);
/* Works like ledger_apply() if some entry has not been applied yet. It also erases the values that
 * copied deletions have already hidden. Those normally locate all entries, so that no listing is
 * needed. Set `deletions_copied` if the copy has had a round of the source's feed since each entry
 * was read from that source. A group without a deletion is then known to be empty.
 *
 * If a node has not accepted the recompaction, the entries stay new, and the next call asks again.
 * *erased counts only the records that were still live. */
int ledger_apply_new(struct ledger *ledger, struct connection *connection, const char *name,
                     bool deletions_copied, const struct ops_observer *observer, uint64_t *erased,
                     struct ops_error *error);

#endif
