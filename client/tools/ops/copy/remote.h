/* remote.h: a cluster, as backup, restore and mirror use it.
 *
 * Records travel through a completion queue. Its thread does the network I/O, so that it overlaps
 * with the caller's file I/O and compression, and with the I/O of a second cluster. Changes of the
 * map use an ordinary connection.  */
#ifndef KHO_CLIENT_TOOLS_OPS_COPY_REMOTE_H
#define KHO_CLIENT_TOOLS_OPS_COPY_REMOTE_H

#include <kho/queue.h>

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/copy/collection_name.h"
#include "client/tools/ops/health/job_record.h"

struct remote {
    struct connection *connection; /* NULL while the remote is closed */
    struct kho_queue *queue;
    uint8_t cluster[16];
    uint64_t last_tag;
    char denial[512]; /* the access right that the latest request lacked, or "" */
};

/* Connects like connection_create(). After an error, the remote is closed. */
int remote_init(struct remote *remote, const struct target *target, struct ops_error *error);
struct lane;
/* Opens a queue for a lane (lane_target()) to the cluster of `job`, which another thread may be
 * using. The remote has no connection, so it serves only requests, pages and copies. */
int remote_init_lane(struct remote *remote, const struct remote *job, const struct lane *lane,
                     struct ops_error *error);
/* Closes the remote's queue and connection. A closed or zeroed remote is allowed. */
void remote_fini(struct remote *remote);

/* Keeps the `detail` of a request that was denied, for remote_strerror(). `detail` may be NULL. */
void remote_note_denial(struct remote *remote, int status, const char *detail);
/* Like ops_strerror(), but names the missing right if a request was denied. */
const char *remote_strerror(const struct remote *remote, int status);

/* Works like kho_queue_start(), but waits for room without limit. */
int remote_submit(struct remote *remote, struct kho_request request, uint64_t *ret_tag);
/* Works like kho_queue_call(), but waits for room without limit, and notes a denial. */
int remote_call(struct remote *remote, struct kho_request request,
                struct kho_completion *ret_completion);
/* Lists the collections in the newest available map, or fails with KHO_EUNAVAILABLE if that stays
 * older than the connection's. Release *ret_completion in any case. */
int remote_collections(struct remote *remote, struct kho_completion *ret_completion);
/* Fetches the newest available map for the connection, and returns the connection's client. */
struct kho *remote_refresh(struct remote *remote);
/* Looks up a collection's id and settings. The id is 0 if there is no such collection. */
int remote_find(struct remote *remote, const char *name, struct kho_collection_info *ret_settings);
/* Returns the epoch of the map in which the queue looks up names. It contacts no node. */
int remote_epoch(struct remote *remote, uint64_t *ret_epoch);
/* Returns the connection, after fetching the map if the queue has a newer one. */
struct connection *remote_caught_up(struct remote *remote);

/* Checks the name for a copy of a collection. Fails if it is invalid or reserved. */
int remote_check_name(const char *name, struct ops_error *error);
/* Returns random bits for a name or an id that must differ from those of other processes. */
uint64_t remote_random_id(void);
/* Generates a temporary name for a restored collection that later gets the name `name`. */
void remote_staging_name(const char *name, char ret[COLLECTION_NAME_SIZE]);
/* Returns true if remote_staging_name() could have returned `text`. */
bool remote_is_staging_name(const char *text, const char *name);
/* Works like kho_collection_rename(). */
int remote_rename(struct remote *remote, const char *name, const char *to, bool take_over);
/* Deletes an incomplete copy. It is no error if that does not exist. */
int remote_drop(struct remote *remote, const char *name);

/* Creates a reserved collection, such as kho.health, unless it exists. */
int remote_prepare(struct remote *remote, const char *name);
/* Writes `text`, a job's status for `collection`, to kho.health and frees it. If `text` is NULL, it
 * deletes the status. `prefix` is a HEALTH_PREFIX_* of cluster/reserved.h. Without `wait`, the
 * outcome is ignored, so a cluster that is down does not delay the caller. */
int remote_report(struct remote *remote, const char *prefix, const char *collection, char *text,
                  bool wait);
/* Reads the record `prefix` + `name` of kho.health. If it is absent, the call succeeds and the
 * value is empty. The caller releases *ret_got in any case. */
int remote_read_health(struct remote *remote, const char *prefix, const char *name,
                       struct kho_completion *ret_got, struct kho_result *ret_result);
/* Reads a job's status. *ret_record is zero if there is no valid one. */
int remote_read_report(struct remote *remote, const char *prefix, const char *name,
                       struct run_record *ret_record);
/* Does the same for a report that the caller updates. It keeps record->dataset, and treats a report
 * about another data set as missing. */
int remote_resume_report(struct remote *remote, const char *prefix, const char *name,
                         struct run_record *record);
/* Tries to leave an entry in the audit log which shows that a collection has come from another
 * cluster (audit/archive/sites.h). It writes no record. A failure leaves the caller's operation
 * incomplete. */
void remote_log_source(struct remote *remote, const char *collection, const uint8_t cluster[16],
                       bool is_restored, const struct ops_observer *observer);
/* Tries to leave an entry with FENCED_KEY or PROMOTED_KEY there. No copy of the collection has
 * served before `since_ms`, which is 0 if it has none. */
int remote_log_absence(struct remote *remote, const char *collection, const char *key,
                       uint64_t since_ms);
/* Finds the time up to which all mirrors of a collection have reported that their copies follow it.
 * That is 0 if it has no mirror. */
int remote_read_mirrored_ms(struct remote *remote, const char *collection, uint64_t *ret_ms);
/* Tries to store that an admin has just declared another cluster lost. */
void remote_declare_lost(struct remote *remote, const uint8_t cluster[16]);
/* Returns the time of the latest such declaration, or 0 if none can be read. */
uint64_t remote_declared_lost_ms(struct remote *remote, const uint8_t cluster[16]);
/* Tries to report about a job's target. `prefix` is a HEALTH_TARGET_*. A new target takes an unused
 * number, or else a waived one. If two take the same, the loser's next report takes another. If no
 * number is left, the report says only that, because any target that it displaced could fail. */
void remote_report_target(struct remote *remote, const char *prefix, const char *target,
                          struct run_record record);

#endif
