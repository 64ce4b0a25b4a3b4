/* kho.h: the part of libkho that a service needs to store and read records.
 *
 * This header has the calls for programs with a libuv loop. blocking.h has the same calls for
 * programs without an event loop, and queue.h has them for other event loops and for bindings. See
 * also options.h (a client's options), observe.h (its counters and log events) and error.h (the
 * error codes).
 *
 * The guarantee: a write that ends with KHO_APPLIED is on stable storage on a majority of the
 * record's replicas (2 of 3 by default). Every read that begins later returns that write or a newer
 * one. No option weakens this. It assumes that disks keep what they have synced
 * (node/doc/limits.md), and that keys do not collide (KHO_ECOLLISION). GLOSSARY.md defines the
 * terms, and INVARIANTS.md the rules R1 to R20.
 *
 * A client (struct kho) is asynchronous and runs on the caller's libuv loop. All calls must be made
 * on the loop's thread, and all callbacks run there. No call blocks.
 *
 * These rules apply to every asynchronous call:
 * - If the call returns 0, its callback runs exactly once, and never within the call. If it returns
 *   a negative code, its callback never runs. The callback receives `arg` unchanged.
 * - Codes are those of error.h, or -errno. Every call can return KHO_ECLOSED or -ENOMEM, and
 *   returns -EINVAL for an invalid argument.
 * - In a collection of objects, all calls on records fail with KHO_EOBJECTS, including listings,
 *   scans and feeds. Use object.h there. Only erasures apply to both.
 * - The library copies names, keys, values and items before the call returns.
 * - The data passed to a callback (results, keys, values) is valid only until the callback returns.
 * - Each call ends by its deadline, which is in milliseconds from now. 0 selects the option
 *   deadline_ms. A longer deadline than KHO_DEADLINE_MAX_MS is shortened to that. While a
 *   majority of the replicas is unreachable, calls fail immediately, so wait before you retry. If
 *   those replicas accept connections but hang, calls wait until their deadline.
 * - A batch is not atomic. Each record has its own result, in the order of the items. Items with
 *   equal keys are applied in array order. One client sends its puts of a key in submission order,
 *   with increasing versions.
 * - Structs that are passed as arrays never change their size. New members take the place of
 *   `reserved` ones, and zero selects their defaults, so zero every struct that you pass in. A
 *   library that does not know a member returns -EINVAL if it is set, and never ignores it.
 * - A client keeps its loop alive until it has closed. It never raises SIGPIPE and changes no
 *   signal disposition.
 * - A child created by fork() must open its own clients. Calls on an inherited client, asynchronous
 *   or blocking, fail with KHO_EFORKED or KHO_ECLOSED, and closing it has no effect. */
#ifndef KHO_KHO_H
#define KHO_KHO_H

#include <stddef.h>
#include <stdint.h>

#include <kho/error.h>
#include <kho/limits.h>
#include <kho/observe.h>
#include <kho/options.h>

#ifdef __cplusplus
extern "C" {
#endif

struct uv_loop_s;
struct kho;
struct kho_scan;

/* The version of a record. Writes to one key are ordered by counter, then by writer. The counter
 * divided by 2^20 is roughly the nodes' time in ms since 1970. It can be ahead of that time: by
 * seconds after a crash or a slow write, and by more after a clock fault (R15). */
struct kho_version {
    uint64_t counter;
    uint32_t writer;
};

/* The outcome of a write. */
enum kho_outcome {
    KHO_APPLIED = 0,     /* the write is durable on a majority of the replicas */
    KHO_NOT_APPLIED = 1, /* the write has had no effect, and never will */
    KHO_IN_DOUBT = 2     /* the write may be stored now or later; retry it with its token */
};

/* Identifies a write that is in doubt. A token is plain bytes, so it may be stored and used by
 * another process. A retry passes the token with the same collection, key and value, and needs no
 * condition. It may complete the first attempt, but never applies the write twice. It reports that
 * the write was applied, or KHO_ENOTAPPLIED if it must be repeated without the token, or
 * KHO_EUNDECIDABLE if it stays permanently in doubt. Retry promptly, because the outcome cannot be
 * found after two later writes of the key. The outcome can also be hidden by a purge of tombstones,
 * by an accepted loss of data, or by one later write that could not read the record that it
 * replaced. A token identifies its collection only by name, so do not use it after that name has
 * passed to another collection. */
struct kho_token {
    uint8_t bytes[64];
};

/* The condition of a put or a delete (R8). If it is false, the status is KHO_ECHANGED,
 * the outcome is KHO_NOT_APPLIED, and the result has the record's current version, which is zero if
 * the key is absent. */
enum kho_condition {
    KHO_ALWAYS = 0,
    KHO_IF_VERSION = 1, /* the key has a record whose version equals the item's */
    /* The key has no record; this is true again after a delete. If the item's version is not zero,
     * a delete above it makes the condition false, until its tombstone is purged (R7). */
    KHO_IF_ABSENT = 2,
    /* For copying another collection. The put or delete is stored with the item's version, and only
     * if that is higher than the key's current version. Such writes may be repeated in any order.
     * Do not mix them with other writes to the same collection. */
    KHO_IF_NEWER = 3,
    /* For writing a value or a tombstone back unchanged. Like KHO_IF_VERSION, but it gets only the
     * next higher version, and thus keeps its age for the retention, the ledger and an undo. */
    KHO_IF_VERSION_KEEP_AGE = 4
};

/* One record of a call. get, stat and del use no value. If `value` is NULL and `value_len` is not
 * 0, a get fails with KHO_EVALUESIZE instead of fetching a longer value. For append, set key_len to
 * 0 to generate a key, or pass a 16-byte key that an earlier append returned. */
struct kho_item {
    const void *key;
    size_t key_len;                /* 1 to KHO_KEY_MAX */
    const void *value;             /* for put and append */
    size_t value_len;              /* 0 to KHO_VALUE_MAX */
    const struct kho_token *token; /* the token of an in-doubt put, del or append, or NULL */
    enum kho_condition condition;  /* the condition under which a put or del is applied */
    /* For put and append: when the record expires, in seconds since 1970, or 0 for never. It stays
     * readable until the repair daemon has deleted it. */
    uint32_t expires_s;
    struct kho_version version; /* what the condition compares; zero for KHO_ALWAYS */
    uint64_t reserved[4];       /* must be zero */
};

/* The result for one record. */
struct kho_result {
    /* 0, KHO_ENOTFOUND or another error code. A write that is in doubt has KHO_EINDOUBT,
     * KHO_ECONFLICT or KHO_EUNDECIDABLE. */
    int status;
    enum kho_outcome outcome;   /* whether the write was applied; set only for writes */
    struct kho_version version; /* the version that was read or written; zero if there is none */
    const void *key;
    size_t key_len;
    const void *value;      /* set by get, scan and list with values; otherwise NULL */
    size_t value_len;       /* set by get, stat and list, even if `value` is NULL */
    uint8_t hash[16];       /* XXH3-128 of the value, in canonical order; not set by del */
    struct kho_token token; /* identifies the write for a retry; set with KHO_IN_DOUBT */
    /* After a failure, the nodes that caused it, as text for people. For example: "node b at
     * 10.0.0.2:7700: Connection refused". NULL if no node caused it or memory ran out. */
    const char *detail;
    uint32_t expires_s; /* the expiry time from the item that wrote the record; set by all reads */
    int deleted;        /* set by the feed: the change is a deletion, and has no value */
    uint64_t reserved[3];
};

/* The longest deadline: one day. Nodes keep tombstones for longer than this, so a delayed write
 * cannot bring a deleted record back (R7). */
#define KHO_DEADLINE_MAX_MS 86400000u

/* An address is "HOST" or "HOST:PORT". HOST is a DNS name, an IPv4 address, or an IPv6 address,
 * which needs brackets if a port follows. Commas, white space or both separate the items of a list.
 */
#define KHO_HOST_MAX     253
#define KHO_PORT_DEFAULT 7700
#define KHO_ADDRESS_SIZE 264 /* bytes for the longest "HOST:PORT" and its terminator */

/* Returns the library's version as a static string, such as "0.1.0". */
KHO_API const char *kho_version_string(void);

typedef void (*kho_done_cb)(struct kho *client, int status, void *arg);
typedef void (*kho_records_cb)(struct kho *client, const struct kho_result *results, size_t count,
                               void *arg);

/* Identifies a call in flight, for kho_cancel. No call has the id 0. */
typedef uint64_t kho_call_id;

/* --- Opening and closing ---------------------------------------------------------------------- */

/* Creates a client on `loop`, stores it in *ret_client, and starts to connect to the seeds. The
 * options are copied. `opened` may be NULL. It runs with 0 when the client has the cluster map, or
 * with an error if the option deadline_ms passes first; the client then keeps trying. If
 * certificates are the cause, the error comes as soon as no seed is usable. Calls may be submitted
 * before `opened` has run. The caller must call kho_close in either case.
 *
 * Returns 0, -EINVAL (the option cluster is not set), an error of kho_options_set, KHO_ENOLIBCURL
 * or -ENOMEM. */
KHO_API int kho_open(struct uv_loop_s *loop, const struct kho_options *options, kho_done_cb opened,
                     void *arg, struct kho **ret_client);

/* Returns a sentence that names the client and the right or role that it lacks, for the latest
 * callback that received the status KHO_EDENIED, or NULL if there was none. Call it in that
 * callback, because the next denial replaces the text. The result for a record has such a text in
 * its `detail` instead. If kho_erase ends with KHO_EHELD or KHO_ELOCKED, the sentence names the
 * case or the key. */
KHO_API const char *kho_denial(struct kho *client);

/* Closes the client. New calls fail with KHO_ECLOSED, and calls in flight run to their end. The
 * client waits until every acknowledged write has reached all replicas or its deadline, or until
 * the option linger_ms ends that wait. It does not wait for a node that is unreachable, or has
 * accepted no connection for 500 ms. It then closes its connections, runs `closed` (which may be
 * NULL) and frees itself. Call this function only once, and do not use the client after `closed`
 * has run. A NULL client is allowed. */
KHO_API void kho_close(struct kho *client, kho_done_cb closed, void *arg);

/* Cancels a call. Items that are finished keep their results. A write that a replica may have
 * stored ends with KHO_EINDOUBT, and everything else with KHO_ECANCELED. Cancelling a call that has
 * ended has no effect. */
KHO_API void kho_cancel(struct kho *client, kho_call_id call);

/* Names the *actor* of the calls that are submitted from now on: the official for whom the service
 * acts, and the case. The audit log of a secured cluster records it as the service's claim, and
 * nothing verifies it. Each call keeps the actor that it began with, and a scan or a feed the one
 * that it was opened with. A client that serves many officials sets the actor before each call.
 *
 * `actor` is copied. It has at most KHO_ACTOR_MAX bytes of UTF-8, without control characters. The
 * empty text names no actor, and NULL selects the option actor again.
 *
 * Returns 0, KHO_ECLOSED or -EINVAL. After -EINVAL, calls name no actor, so that they are not
 * attributed to the previous one. */
KHO_API int kho_set_actor(struct kho *client, const char *actor);

/* --- Records ---------------------------------------------------------------------------------- */

/* kho_put stores records, and kho_del deletes them. Deleting an absent key succeeds, and writes a
 * tombstone. If an index is full, it writes none, so its result has the version zero. It then fails
 * with KHO_EFULL unless all replicas respond.
 *
 * Each of the five calls in this section takes `count` items (1 to KHO_BATCH_MAX) of one
 * collection. The callback receives one result per item. If ret_call is not NULL, it receives the
 * call's id. A collection that another client has created may be unknown to this one for up to a
 * second.
 *
 * Errors of the call: KHO_EKEYSIZE, KHO_EVALUESIZE, KHO_ECOLLECTIONNAME, KHO_ETOKEN, KHO_ECLOSED,
 * -ENOMEM, -EINVAL, and KHO_EBUSY if the option inflight_bytes_max is reached (wait with
 * kho_on_capacity). A call never gets KHO_EBUSY while nothing else is in flight. The limit
 * applies separately to deletes. A rejected call has no place in the order of a key's writes, so
 * submit it again before any later write of its keys.
 *
 * The usual errors in a result: KHO_ENOCOLLECTION, KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_ECANCELED,
 * KHO_EINDOUBT, KHO_EFULL, KHO_ECOLLECTIONGONE, KHO_ENOSPACE, KHO_EREADONLY, KHO_ECONFLICT,
 * KHO_EDAMAGED, KHO_EDENIED, KHO_EAUDIT, -ENOMEM. A write can also report KHO_ECHANGED,
 * KHO_ENOEXPIRY, KHO_EQUOTA, KHO_EHELD, KHO_ELOCKED, KHO_ETOOFAR and, even without a token,
 * KHO_EUNDECIDABLE.
 * get and stat can also report KHO_ENOTFOUND and KHO_ECOLLISION, and a write with a token
 * KHO_ENOTAPPLIED. */
KHO_API int kho_put(struct kho *client, const char *collection, const struct kho_item *items,
                    size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                    kho_call_id *ret_call);
KHO_API int kho_del(struct kho *client, const char *collection, const struct kho_item *items,
                    size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                    kho_call_id *ret_call);
/* Stores each value under a new 16-byte key, which the result contains. This normally takes one
 * round trip, whereas a put takes two. It takes more if the caller passes the key, the partition is
 * rebalancing, versions are ahead of the clocks, or the replicas refuse the first ballot (R8.10).
 * On a large cluster, many concurrent appends take two, but share their messages and disk writes.
 * After the process has resumed from a snapshot of its memory, some of those can fail with
 * KHO_ECHANGED. Repeat them. Pass a key only together with a token, because an append with a key
 * but no token replaces that key's record, as a put does. */
KHO_API int kho_append(struct kho *client, const char *collection, const struct kho_item *items,
                       size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                       kho_call_id *ret_call);
/* Reads the newest value of each key, and verifies it against the content hash that its writer
 * computed. If the replicas disagree, the call first rewrites the record (R8.7), so it can fail if
 * they refuse writes. After KHO_ENOTFOUND, the result may have the version of a tombstone. */
KHO_API int kho_get(struct kho *client, const char *collection, const struct kho_item *items,
                    size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                    kho_call_id *ret_call);
/* Works like kho_get, but returns only the version, length and content hash of each value. Two
 * values can be crafted to have the same content hash, so it does not prove that they are equal. */
KHO_API int kho_stat(struct kho *client, const char *collection, const struct kho_item *items,
                     size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                     kho_call_id *ret_call);

/* Runs `cb` once when the client can accept calls again. That is when the bytes in flight have
 * fallen to half of the limit, and the smallest call that was rejected with KHO_EBUSY would fit.
 * Deletes have a limit of their own. If both limits have rejected a call, `cb` runs as soon as one
 * of them has room, so a call may be rejected again.
 * The client keeps one such callback, so a later call replaces an earlier one. */
KHO_API void kho_on_capacity(struct kho *client, kho_done_cb cb, void *arg);

/* Waits until all replicas have each write submitted earlier, or a later write of its key. The
 * callback then receives 0.
 *
 * It receives KHO_EUNAVAILABLE if the client gave up sending a write to some replica, because the
 * replica could not store it by the write's deadline, or the option retained_bytes_max was reached.
 * A service in a secured cluster also gives up if the map changes. Repair copies such writes. A
 * write that ended in doubt also fails the flush, even if a retry has since found its outcome. Once
 * such a write has made a flush fail, it does not affect flushes that begin later. */
KHO_API int kho_flush(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* --- Listing ---------------------------------------------------------------------------------- */

/* The position at which a listing continues. A zeroed cursor is the start. A cursor is plain bytes,
 * and remains valid while the cluster grows. */
struct kho_cursor {
    uint8_t bytes[16];
};

typedef void (*kho_list_cb)(struct kho *client, int status, const struct kho_result *results,
                            size_t count, const struct kho_cursor *next, int done, void *arg);

enum { KHO_LIST_WITH_VALUES = 1 };

/* Returns one page of a collection in key hash order, starting at `from` (copied; NULL is the
 * start). A page has about `limit` records (1 to 65,536). It may have fewer, or none, even if the
 * listing is not complete. Pass `next` to the following call until `done` is set. `flags` is 0 or
 * KHO_LIST_WITH_VALUES.
 *
 * A record that was acknowledged before the listing began, and is not deleted, appears exactly
 * once. A listing is not a snapshot, is not sorted by key, and cannot filter by prefix. If no
 * replica can supply a record's newest value, the record appears with the status KHO_EDAMAGED and
 * without its key, because the key is stored with the value.
 *
 * A page can fail like a get, and also with:
 * - KHO_ECOLLECTIONGONE: the earlier pages came from another collection that had this name.
 * - KHO_EFULL, KHO_ENOSPACE or KHO_EREADONLY: the replicas disagree about a record, so it must be
 *   rewritten before it can be returned (R8.7), and too many of them refused that. */
KHO_API int kho_list(struct kho *client, const char *collection, const struct kho_cursor *from,
                     size_t limit, unsigned flags, uint32_t deadline_ms, kho_list_cb cb, void *arg,
                     kho_call_id *ret_call);

/* The keys that a listing in key order returns. Keys are compared as by memcmp, and a key precedes
 * the longer ones that begin with it. Each bound is a whole key, which need not exist. It does not
 * apply if its length is 0, so a zeroed range selects all keys in ascending order. */
struct kho_range {
    const void *start; /* the lowest key, which is included */
    size_t start_len;
    const void *end; /* the key above the range, which is excluded */
    size_t end_len;
    const void *after; /* the last key of the previous page; the listing continues behind it */
    size_t after_len;
    int reverse; /* list in descending order; `start` remains the lower bound */
};

/* Works like kho_list, but returns only the group of `key` (which is copied). A group is the
 * records whose keys equal `key` up to the collection's separator. With the separator '/', the key
 * "42" or "42/name" selects "42", "42/name" and "42/address", but not "421/name". Without a
 * separator, the page fails with KHO_ENOGROUPS. Pass the same key for every page. Keep groups below
 * about 100,000 records, because larger ones need more index memory.
 *
 * With a `range` (which is copied), the page has the first records of that range in key order: at
 * most `limit`, and at most 4,096. It may have fewer, but is empty only if `done` is set. To
 * continue, set range->after to the page's last key. `from` has no effect on the position. It may
 * be NULL, but passing `next` detects a replaced collection, and makes the pages one call in the
 * audit log. The audit log shows a listing of the whole group. The nodes read all of its keys for
 * the first page, and then keep them sorted for a minute after each page. The page fails with
 * KHO_EDAMAGED if a record that may belong to it is lost.
 *
 * If `range` is NULL, the order is that of kho_list. All pages together then read little more than
 * the group, and a damaged record that may belong to it is returned as by kho_list.
 *
 * A service needs the right `group` or `list`. With only `group`, a page in either order fails with
 * KHO_EDAMAGED unless a quorum of replicas can read all records that may belong to the group.
 *
 * The call can also return KHO_EKEYSIZE. */
KHO_API int kho_list_group(struct kho *client, const char *collection, const void *key,
                           size_t key_len, const struct kho_range *range,
                           const struct kho_cursor *from, size_t limit, unsigned flags,
                           uint32_t deadline_ms, kho_list_cb cb, void *arg, kho_call_id *ret_call);

/* --- Scanning --------------------------------------------------------------------------------- */

/* Creates a scan, which returns all records of a collection with their values, in any order. It
 * reads small records in disk order, and is therefore many times faster than a listing. The caller
 * frees *ret_scan with kho_scan_close.
 *
 * A record that was acknowledged before the scan began, and is not deleted, appears exactly once.
 * It has the acknowledged version or a newer one that a majority holds. A scan is not a snapshot.
 * Unlike a cursor, it belongs to its client, and another client cannot resume it.
 *
 * The scan needs 10 bytes for each record and tombstone of the shard that it is reading. It uses at
 * most `memory_max` bytes for this (0 selects 1 GiB), in addition to the pages in flight. If a
 * shard needs more, the scan reads it in several passes. If a shard needs more than 32 times
 * `memory_max`, the scan reads it with a listing instead, which is slower.
 *
 * Returns 0, KHO_ECOLLECTIONNAME, KHO_ECLOSED, -ENOMEM or -EINVAL. */
KHO_API int kho_scan_open(struct kho *client, const char *collection, size_t memory_max,
                          struct kho_scan **ret_scan);

typedef void (*kho_scan_cb)(struct kho *client, int status, const struct kho_result *results,
                            size_t count, int done, void *arg);

/* Fetches the next page of a scan. A page has up to a few thousand records, and may be empty even
 * if `done` is not set. Results and statuses are those of kho_list. A page that fails or is
 * cancelled has no records and skips none, so the scan can continue. `cb` must not be NULL.
 *
 * Errors of the call: -EALREADY (the previous page is in flight), KHO_ECLOSED, -ENOMEM, -EINVAL. */
KHO_API int kho_scan_next(struct kho *client, struct kho_scan *scan, uint32_t deadline_ms,
                          kho_scan_cb cb, void *arg, kho_call_id *ret_call);
/* Frees a scan, complete or not, and cancels its page in flight. This may be called in the scan's
 * callback. A NULL scan is allowed. Closing a client frees the scans that are still open. */
KHO_API void kho_scan_close(struct kho *client, struct kho_scan *scan);

/* --- The cluster ------------------------------------------------------------------------------ */

/* How the nodes compress a collection's small records when they compact them in the background. New
 * writes are always compressed with LZ4. */
enum kho_compression {
    KHO_COMPRESSION_LZ4 = 0, /* the fastest reads from disk */
    KHO_COMPRESSION_ZSTD = 1 /* less disk space, for more CPU time (node/doc/sizing.md) */
};

/* What a collection is for. It never changes. */
enum kho_collection_kind {
    KHO_COLLECTION_ORDINARY = 0,
    KHO_COLLECTION_HOLD = 1,  /* the preserved copy of a legal hold */
    KHO_COLLECTION_LEDGER = 2 /* the ledger of a data set's erasures */
};

enum kho_collection_state {
    KHO_COLLECTION_LIVE = 0,
    /* A restore, a mirror or a hold is still filling it. Only admins have access, no record
     * expires, and backups omit it. */
    KHO_COLLECTION_FILLING = 1,
    /* It was dropped or replaced, and can be brought back. The same restrictions apply. */
    KHO_COLLECTION_TRASHED = 2,
    /* It is a mirror's copy. Services can only read it, and no record expires. */
    KHO_COLLECTION_MIRRORED = 3
};

/* A collection in the trash has this prefix and its id as its name, such as "kho.trash.17". */
#define KHO_TRASH_PREFIX "kho.trash."

/* When a collection's lock was set and lengthened. Only kho interprets it. */
struct kho_lock_history {
    uint8_t bytes[16];
};

struct kho_collection_info {
    const char *name;
    uint32_t id;
    unsigned replicas;
    /* Keys that are equal up to the first occurrence of this byte value share a partition. -1 means
     * no separator. */
    int separator;
    uint32_t retention_s;    /* records expire this long after they were written; 0 for never */
    uint32_t keep_deletes_s; /* how long a feed cursor stays valid; 0 for the minimum, one day */
    int expiry;              /* 1 if items may set expires_s */
    enum kho_compression compression;
    /* Always 0. A library refuses the whole cluster if that needs a later release. */
    uint16_t unsupported;
    /* 1 if a restore has distrusted its erasures, and no admin has reopened it since. Services can
     * then only erase it, back it up and mirror it. */
    uint16_t quarantined;
    /* Puts fail with KHO_EQUOTA once the records take about this size. Each record counts
     * uncompressed and once, however many replicas it has. Tombstones have a separate limit
     * (client/doc/records.md). 0 means no quota. */
    uint64_t quota_bytes;
    /* 1 if accesses to the records are left out of the audit log. Only a secured cluster has that
     * log. */
    int unaudited;
    uint8_t kind;  /* enum kho_collection_kind */
    uint8_t state; /* enum kho_collection_state */
    /* 1 if it holds objects (object.h), and 0 if it holds records. A collection of objects always
     * has a separator, and creating it with -1 selects the byte 0. This setting never changes. */
    uint8_t objects;
    /* 1 if an admin has taken it out of service for a failover. All puts then fail with
     * KHO_EDENIED, and so does every call of a service other than a mirror. Only the fence
     * sets this member, so no copy inherits it. */
    uint8_t fenced;
    /* The id of the collection's *data set*, which unlike `id` survives a restore, a mirror and a
     * take-over of the name. A collection shares it with its predecessors in the trash, its holds
     * and its ledgers. To begin a new data set, create a collection with 0. */
    uint64_t dataset;
    /* For this long after its write, a record can be neither replaced, deleted nor erased (R20).
     * Such a call fails with KHO_ELOCKED. A put of the same value and expiry time succeeds instead,
     * changes nothing, and returns the record's version. The time is below 2^32 s, and can be
     * lengthened but never shortened. 0 means no lock.
     *
     * Here and in `retention_s`, a multiple of 365.25 days is rounded up to whole days, so that it
     * never ends before the anniversary. */
    uint64_t locked_for_s;
    struct kho_lock_history lock_history; /* leave it zero; restores and mirrors pass it on */
    uint64_t reserved[1];                 /* must be zero */
};

struct kho_cluster_info {
    uint8_t cluster[16];
    uint64_t epoch; /* the epoch of the cluster map; 0 if there is no map yet */
    uint64_t map_hash;
    uint32_t partitions;
    unsigned replicas;
    const char *authority;
    size_t node_count;
    size_t collection_count;
    const struct kho_collection_info *collections;
    int in_etcd; /* 1 if etcd commits map changes, 0 if the node named by `authority` does */
    uint64_t reserved[4];
};

/* Describes the client's cluster map. The pointers in *ret_info are valid until the next callback
 * or call on this client. Returns 0, KHO_ENOMAP (the client has no map yet), KHO_ECLOSED or
 * -ENOMEM. */
KHO_API int kho_cluster(struct kho *client, struct kho_cluster_info *ret_info);

/* Creates a collection with the name and the settings in `settings`, whose `id` is ignored. Set
 * `separator` to -1 for none. `replicas` 0 selects the cluster's default. The call ends when a
 * majority of the nodes has the new map.
 *
 * The call can fail with KHO_ECOLLECTIONNAME, KHO_ECOLLECTIONEXISTS, or KHO_EETCD if etcd is the
 * map authority and the option etcd is not set. After KHO_EUNAVAILABLE, KHO_EDEADLINE,
 * KHO_EAUTHORITYUNREACHABLE or KHO_EETCDUNREACHABLE, the change may have been committed. In that
 * case a retry reports KHO_ECOLLECTIONEXISTS. -ENOTUNIQ means that a copy or a renamed collection
 * has had the name, which keeps that family's erasures. -EXFULL means that the map has no room for
 * a new name, which 'kho trash forget' makes. KHO_ELOCKED means that a locked collection would have
 * a shorter retention than its lock, or fewer replicas than both three and the cluster's. */
KHO_API int kho_collection_create(struct kho *client, const struct kho_collection_info *settings,
                                  uint32_t deadline_ms, kho_done_cb cb, void *arg);

#ifdef __cplusplus
}
#endif

#endif
