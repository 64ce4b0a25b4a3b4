/* reserved.h: the reserved collection kho.health, in which kho's own programs keep small
 * records about the cluster. The first probe creates it. Its keys are:
 *
 *   probe/N      a record that probes overwrite and read back; see health/probe.h
 *   nodes/down   since when each node is down; see health/downtime.h
 *   recompaction present while a node has missed the one for a ledger; see erasure/ledger.h
 *   job/NAME     the report of a job for the whole cluster; see health/job_record.h
 *   job/check/X  how far the ledgers have been checked; see erasure/forgery.h
 *   backup/NAME  the same for the backup of the collection NAME; also mirror/NAME
 *   backup/to:N  the same for one of the backup jobs' targets; also backup/check:N and mirror/to:N
 *   backup/alarm:N  the alarms of such a target (backup/alarm.h)
 *   backup/unfinished:  the points that delay the purge of tombstones; see repair/purge_delay.h
 *   audit/NAME   the same for the collector of the auditor NAME; also archive/NAME
 *   directory/N  what a directory holds; also an auditor's volumes/NAME; see directory_watch.h
 *   restore/NAME how far the restore of the collection NAME has come; see backup/restore_plan.h
 *   renamed/NAME which collection was last renamed to NAME; see collection/rename.c
 *   vacated/NAME the data set whose rename has last given up NAME; see collection/rename.c
 *   removed/HASH a node that has left the map; see removed_nodes.h
 *   lost/ID      when a promotion has declared the cluster ID lost; see backup/create/handover.h
 *   expiry/NAME/ the schedule of each lane for the collection NAME; see repair/expiry_schedule.h
 *   sweep/NAME   the schedule of its sweep; see agent/repair/sweep_schedule.h
 *   waived/KEY   the waiver of one of these reports; see health/protection.h
 *
 * node/rpc/access.c says who may write each. A reader must tolerate a missing or malformed one. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_RESERVED_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_RESERVED_H

#include "client/tools/ops/cluster/connection.h"

#define LAYOUT_COLLECTION       "kho.imports" /* also reserved; see transfer/csv_layout.h */
#define RESTORE_JOURNAL         "kho.restore" /* also reserved; see backup/restore.c */
#define HEALTH_KEY_DOWN         "nodes/down"
#define HEALTH_KEY_RECOMPACTION "recompaction"
#define HEALTH_KEY_REPAIR_JOB   "job/repair"
#define HEALTH_KEY_LEDGERS      "job/ledgers"
#define HEALTH_KEY_HOLDS        "job/holds"
#define HEALTH_KEY_CHECK        "job/check"
#define HEALTH_KEY_ROTATION     "job/check/rotation"
#define HEALTH_PREFIX_CHECKED   "job/check/"
#define HEALTH_KEY_RECEIPTS     "job/receipts"
#define HEALTH_KEY_SCRUB        "job/scrub"
#define HEALTH_PREFIX_AUDIT     "audit/"
#define HEALTH_PREFIX_ARCHIVE   "archive/"
#define HEALTH_PREFIX_VOLUMES   "volumes/"
#define HEALTH_PREFIX_WAIVER    "waived/"
#define HEALTH_PREFIX_BACKUP    "backup/"
#define HEALTH_PREFIX_EXPIRY    "expiry/"
#define HEALTH_PREFIX_SWEEP     "sweep/"
#define HEALTH_PREFIX_RESTORE   "restore/"
#define HEALTH_PREFIX_VACATED   "vacated/"
#define HEALTH_PREFIX_REMOVED   "removed/"
#define HEALTH_PREFIX_LOST      "lost/"
#define HEALTH_PREFIX_MIRROR    "mirror/"
/* One of health_targets follows these. The last says only that a target has found no number. */
#define HEALTH_TARGET_BACKUP "backup/to:"
#define HEALTH_TARGET_CHECK  "backup/check:"
#define HEALTH_TARGET_ALARM  "backup/alarm:"
#define HEALTH_TARGET_MIRROR "mirror/to:"
enum { HEALTH_TARGETS_MAX = 4 };
extern const char *const health_targets[HEALTH_TARGETS_MAX + 1];
/* One of health_directories follows this. */
#define HEALTH_PREFIX_DIRECTORY "directory/"
enum { HEALTH_DIRECTORIES_MAX = 8 };
extern const char *const health_directories[HEALTH_DIRECTORIES_MAX];

/* With a cluster's id, this is the key that names a collection's source (audit/archive/sites.h). */
#define SOURCE_KEY_PREFIX "kho.source."
/* This key says that the collection has come from that source through a backup. */
#define RESTORED_KEY "kho.restored"
/* These say that the collection is fenced, and that its mirror's copy has been promoted. */
#define FENCED_KEY   "kho.fenced"
#define PROMOTED_KEY "kho.promoted"

enum { HEALTH_KEY_SIZE = 80 };
/* Writes the key `prefix` + `collection` to `ret_key`, and returns `ret_key`. */
const char *health_key(const char *prefix, const char *collection, char ret_key[HEALTH_KEY_SIZE]);
/* Does the same with a cluster's id in place of the collection. */
const char *cluster_key(const char *prefix, const uint8_t cluster[16],
                        char ret_key[HEALTH_KEY_SIZE]);

/* Returns true if the name starts with "kho.". Such collections are reserved for kho itself. */
bool collection_is_reserved(const char *name);
/* Returns true for the reserved collections to which probes and jobs write at any time. Their
 * replicas differ even in an idle cluster, and they hold nothing that could not be written again.
 */
bool collection_is_volatile(const char *name);
/* Fails with OPS_EUSAGE if the collection is reserved, so that users may only read it. */
int reserved_check(const char *name, struct ops_error *error);

/* Returns an item that points to `key` and `value`. Pass NULL as `value` for a get or a delete. */
struct kho_item reserved_item(const char *key, const char *value);
/* Starts to write the text `value` under `key`, and frees it. It does not wait for the outcome, so
 * it may be called from a callback. Returns 0, KHO_ENOCOLLECTION if the client's map lacks the
 * collection, or an error of kho_put(). To create the collection, call
 * connection_create_collection(). */
int reserved_put(struct connection *connection, const char *key, char *value);
/* Writes the text `value` under `key`, and waits. Returns 0 or an error of the put. */
int reserved_store(struct connection *connection, const char *key, const char *value);
/* Reads the text under `key`, and waits. Returns 0, KHO_ENOTFOUND, or another error of the get. The
 * caller frees *ret_text in any case, which is empty after an error. */
int reserved_load(struct connection *connection, const char *key, char **ret_text);

#endif
