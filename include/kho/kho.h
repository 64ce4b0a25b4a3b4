/* kho.h: the part of libkho that a service needs to store and read records.
 *
 * The other installed headers are blocking.h (the same calls for programs without an event loop),
 * admin.h (inspecting, repairing and changing a cluster) and error.h (the error codes).
 *
 * What it promises (README, "What it guarantees"): a write that ended KHO_APPLIED is on stable
 * storage on W of the record's R replicas (2 of 3 by default), and every read that begins later
 * returns it or a newer one. Nothing here weakens that.
 *
 * A client (struct kho) is asynchronous and runs on the caller's libuv loop. All calls on it, and
 * all its callbacks, belong to the loop's thread. No call blocks.
 *
 * Rules of every asynchronous call
 *   - It returns 0 and its callback runs exactly once, later, never within the call; or it
 *     returns a negative code and its callback never runs.
 *   - Names, keys, values and items are copied before the call returns.
 *   - What a callback is handed (results, keys, values) is lent until the callback returns.
 *   - Each call has a deadline in milliseconds from now (0: the option's) and ends by it. A longer
 *     one than KHO_DEADLINE_MAX_MS counts as that. While a majority is away calls end at once:
 *     wait a little before you try again.
 *   - A batch isn't atomic: each record has its own result, in the order of the items. Equal
 *     keys in one batch apply in the order of the array. Puts on one key by one client are sent
 *     in the order of submission, with rising versions.
 *   - Codes are those of error.h, or -errno.
 *   - `struct_size` is sizeof the struct: a program built against an older kho.h has a shorter one,
 *     and what it doesn't know is zero, which is the default.
 *   - A client keeps its loop alive until it has closed. It raises no SIGPIPE and touches no signal
 *     disposition.
 *   - A child made by fork() opens clients of its own: calls on an inherited one (of either layer)
 *     return KHO_ECLOSED, and closing it there has no effect.
 */
#ifndef KHO_KHO_H
#define KHO_KHO_H

#include <stddef.h>
#include <stdint.h>

#include <kho/error.h>

#ifdef __cplusplus
extern "C" {
#endif

#if defined(__GNUC__)
#define KHO_API __attribute__((visibility("default")))
#else
#define KHO_API
#endif

struct uv_loop_s;
struct kho;
struct kho_scan;

/* The order of writes to one key: by counter, then by writer. Counters hold milliseconds since 1970
 * times 2^20 as long as nothing pushed them ahead. */
struct kho_version {
    uint64_t counter;
    uint32_t writer;
};

/* The outcome of a write. */
enum kho_outcome {
    KHO_APPLIED = 0,     /* durable on a majority */
    KHO_NOT_APPLIED = 1, /* no replica has it or will */
    KHO_IN_DOUBT = 2     /* it may be there, or appear later: go on with the token */
};

/* Names an in-doubt write. Plain bytes: may be stored and used by another process. Handing it in
 * with the same collection, key and value goes on with the same version, so the write happens once.
 * It is good for a day. Later the nodes may refuse it for good (status KHO_ESTALE, and in doubt
 * still): read the key then, and decide anew without it.
 */
struct kho_token {
    uint8_t bytes[64];
};

/* One record of a call. get, stat and del read the key only; append takes key_len 0 for a new key,
 * or a key of 16 bytes that it returned before. */
struct kho_item {
    const void *key;
    size_t key_len;                /* 1 to 1,024 */
    const void *value;             /* put, append */
    size_t value_len;              /* 0 to 16,777,216 */
    const struct kho_token *token; /* put, del, append: of an in-doubt attempt; else NULL */
};

struct kho_result {
    int status; /* 0; KHO_ENOTFOUND; another code. In doubt: KHO_EINDOUBT, KHO_ECANCELED, KHO_ESTALE
                 */
    enum kho_outcome outcome;   /* of a write */
    struct kho_version version; /* of the record read or written; zero if there is none */
    const void *key;
    size_t key_len;
    const void *value;      /* get and list with values; NULL otherwise */
    size_t value_len;       /* get, stat, list: the value's length, present or not */
    uint8_t hash[16];       /* XXH3-128 (canonical) of the value: get, stat, put, append, list */
    struct kho_token token; /* where outcome is KHO_IN_DOUBT */
};

/* The longest deadline, a day: nodes keep what tells them of a delete for longer, so that no
 * message from before it brings the record back. */
#define KHO_DEADLINE_MAX_MS 86400000u

/* An address is "HOST" or "HOST:PORT". HOST is a DNS name, an IPv4 address, or an IPv6 address,
 * which needs brackets if a port follows. Commas, white space or both separate the items of a list.
 */
#define KHO_HOST_MAX     253
#define KHO_PORT_DEFAULT 7700
#define KHO_ADDRESS_SIZE 264 /* bytes for the longest "HOST:PORT" and its terminator */

/* Memory comes from here. Zeroed members: malloc and free. `release` takes NULL. Of the blocking
 * layer it is called by several threads at once. */
struct kho_heap {
    void *(*allocate)(size_t size, void *arg);
    void (*release)(void *memory, void *arg);
    void *arg;
};

/* Set by kho_options_init; change what you need. A number of 0 is the default, too. */
struct kho_options {
    size_t struct_size;
    const char *cluster;  /* seeds, "HOST:PORT,HOST:PORT"; any one reachable is enough */
    uint32_t deadline_ms; /* of calls that name none; default 10,000 */
    /* Calls fail with KHO_EUNAVAILABLE if a majority has not responded for this long and fresh
     * connection attempts have failed. A busy node counts as responding. Default 2,000. */
    uint32_t unavailable_after_ms;
    /* A read asks a majority of the replicas. What takes longer than 99 of 100 such requests have
     * taken lately, but 1 ms at least, is asked of another replica, too, for up to 5 % of the
     * reads; after hedge_ms, until it is known how long they take, and of a node that says nothing
     * for so long, for all. Default 50; UINT32_MAX: never (reads ask all replicas from the start).
     */
    uint32_t hedge_ms;
    /* Keys and values handed in by calls under way; default 64 MiB. Values that are read don't
     * count: a batch of gets takes the memory of all that it finds. */
    uint64_t inflight_bytes_max;
    /* Values held for lagging replicas after W, but for one call at least; default 64 MiB. */
    uint64_t holdback_bytes_max;
    struct kho_heap heap;
    /* 16 bytes, copied: a seed of another cluster is refused (KHO_ECLUSTER), so that a service
     * whose addresses went to other nodes doesn't read and write there. NULL: whichever answers
     * first. kho_cluster tells the id. */
    const uint8_t *cluster_id;
    /* A value of at least so many bytes is compressed by the call that puts it, once for all its
     * replicas, where that saves an eighth: about 1 ms for each MiB, on the thread of the call.
     * Readers get what was put. Default 8,000; UINT32_MAX: no value is compressed by itself. Values
     * below 8,000 bytes are compressed together, where several wait to be sent. */
    uint32_t compress_min;
    uint32_t reserved; /* 0 */
    /* Where the cluster's map is decided in etcd (kho_cluster_move), changes of it need this: the
     * members' addresses, "http://HOST:PORT,https://HOST:PORT", any one reachable is enough. An
     * address without a scheme has the default port 2379, and uses https if a PEM file is given.
     * Records never do: with etcd away they are read and written by the map that is in force. A
     * client that has it also follows etcd, and brings each new map to the nodes that are behind.
     * All are copied. NULL: none. What speaks to etcd (libcurl, jansson) allocates through malloc.
     */
    const char *etcd;
    const char *etcd_user, *etcd_password;      /* NULL: none */
    const char *etcd_ca, *etcd_cert, *etcd_key; /* PEM files for https; NULL: the system's, none */
    /* The zone in which this client runs, as the map names those of its nodes: reads ask the
     * replicas there first, unless they are slow; a majority answers as ever. Up to 32 characters,
     * copied; NULL: none, all replicas take turns. A longer one: -EINVAL from kho_open. */
    const char *zone;
};

/* Sets the defaults in the first struct_size bytes, which is what the caller knows of the struct:
 * an older program goes on with a newer library. */
KHO_API void kho_options_init_sized(struct kho_options *options, size_t struct_size);
static inline void kho_options_init(struct kho_options *options)
{
    kho_options_init_sized(options, sizeof *options);
}

/* "0.1.0" */
KHO_API const char *kho_version_string(void);
/* The sentence of any code, the kernel's included. Never NULL, never freed. */
KHO_API const char *kho_strerror(int code);

typedef void (*kho_done_cb)(struct kho *client, int status, void *arg);
typedef void (*kho_records_cb)(struct kho *client, const struct kho_result *results, size_t count,
                               void *arg);

/* Names a call under way, for kho_cancel. 0 is none. */
typedef uint64_t kho_call_id;

/* --- Opening and closing ---------------------------------------------------------------------- */

/* Makes a client on `loop` and starts to look for the cluster. `opened` (may be NULL) runs once the
 * map is there, or with an error when the deadline passed without one; the client goes on trying
 * either way. Calls may be submitted at once. -EINVAL: no seeds, or an invalid address. */
KHO_API int kho_open(struct uv_loop_s *loop, const struct kho_options *options, kho_done_cb opened,
                     void *arg, struct kho **ret_client);

/* Refuses new calls (KHO_ECLOSED), lets those under way end, waits until acknowledged writes have
 * reached all replicas or their deadlines ended, closes, runs `closed` and frees the client, which
 * must not be touched from then on. `closed` may be NULL. Call it once. */
KHO_API void kho_close(struct kho *client, kho_done_cb closed, void *arg);

/* Ends a call now: its callback runs with KHO_ECANCELED, and KHO_IN_DOUBT for writes that were
 * sent. A call that has ended is no error. */
KHO_API void kho_cancel(struct kho *client, kho_call_id call);

/* --- Records ---------------------------------------------------------------------------------- */

/* Each takes `count` items (1 to 65,536) of one collection, deadline_ms (0: the option's), a
 * callback, and an optional place for the call's id.
 *
 * Errors of the call: KHO_EKEYSIZE, KHO_EVALUESIZE, KHO_ECOLLECTIONNAME, KHO_ETOKEN, KHO_EBUSY (the
 * bound of bytes in flight: wait for kho_on_room; a call is always taken while nothing is in
 * flight), KHO_ECLOSED, -ENOMEM, -EINVAL. Errors of a result: KHO_ENOCOLLECTION, KHO_EUNAVAILABLE,
 * KHO_EDEADLINE, KHO_ECANCELED, KHO_EINDOUBT, KHO_EFULL, KHO_ECOLLECTIONGONE, KHO_ENOSPACE,
 * KHO_EREADONLY, KHO_ECONFLICT, KHO_EDAMAGED, -ENOMEM; get and stat also KHO_ENOTFOUND; a write
 * with an old token also KHO_ESTALE. del of an absent key is applied (it writes a tombstone). A
 * collection that another client made may be unknown here for up to a second. */
KHO_API int kho_put(struct kho *client, const char *collection, const struct kho_item *items,
                    size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                    kho_call_id *ret_call);
KHO_API int kho_del(struct kho *client, const char *collection, const struct kho_item *items,
                    size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                    kho_call_id *ret_call);
/* Stores a value under a new 16-byte key, which the result brings: one round trip instead of two.
 */
KHO_API int kho_append(struct kho *client, const char *collection, const struct kho_item *items,
                       size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                       kho_call_id *ret_call);
/* The newest value, its content hash checked here against the one that the writer computed. */
KHO_API int kho_get(struct kho *client, const char *collection, const struct kho_item *items,
                    size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                    kho_call_id *ret_call);
/* As get, without the value: version, length and content hash. */
KHO_API int kho_stat(struct kho *client, const char *collection, const struct kho_item *items,
                     size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                     kho_call_id *ret_call);

/* Bytes of keys and values under way, and the bound. */
KHO_API uint64_t kho_inflight_bytes(const struct kho *client);
/* Runs `cb` once when the bytes under way have fallen to half of the bound, and so far that the
 * smallest call that was refused since (KHO_EBUSY) has room. One at a time: a later call replaces
 * an earlier one. */
KHO_API void kho_on_room(struct kho *client, kho_done_cb cb, void *arg);

/* Waits until all writes submitted before are on all R replicas: 0; KHO_EUNAVAILABLE, if some were
 * given up (a replica away for long, the bound of held-back bytes) since the last flush that ended
 * before this one began: kho_repair brings them. */
KHO_API int kho_flush(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* --- Listing ---------------------------------------------------------------------------------- */

/* Where a listing goes on. Zeroed: at the start. Plain bytes, stable while the cluster grows. */
struct kho_cursor {
    uint8_t bytes[16];
};

typedef void (*kho_list_cb)(struct kho *client, int status, const struct kho_result *results,
                            size_t count, const struct kho_cursor *next, int done, void *arg);

enum { KHO_LIST_WITH_VALUES = 1 };

/* One page of a collection, about `limit` records (1 to 65,536; it may be fewer or none before
 * `done`), in the order of key hashes. A record acknowledged before the listing began and not
 * deleted appears exactly once. No snapshot, no order by key, no prefixes. A record whose newest
 * value no replica can give is there, too: with status KHO_EDAMAGED and without its key, which lies
 * with the value. KHO_ECOLLECTIONGONE: the pages before were of another collection, which had that
 * name then. KHO_EFULL, KHO_ENOSPACE, KHO_EREADONLY: a record is on too few replicas, and the
 * others refused it until the deadline. */
KHO_API int kho_list(struct kho *client, const char *collection, const struct kho_cursor *from,
                     size_t limit, unsigned flags, uint32_t deadline_ms, kho_list_cb cb, void *arg,
                     kho_call_id *ret_call);

/* --- Scanning --------------------------------------------------------------------------------- */

/* For who wants all records of a collection with their values, in any order: small ones come as
 * they lie on a node's disk, many times as fast as a listing finds them. As there, a record
 * acknowledged before the scan began and not deleted appears exactly once, in that version or a
 * newer one, which W replicas have; it is no snapshot. Unlike a cursor, a scan lives in its client
 * and can't be taken up by another.
 *
 * It remembers 30 bytes of each record that it reads from one shard (and of each delete that the
 * shard still knows), up to `memory_max` bytes (0: 512 MiB), beside the pages on their way. With
 * less than a shard needs, that is read several times; with less than a 32nd, it is listed. Errors:
 * KHO_ECOLLECTIONNAME, KHO_ECLOSED, -ENOMEM, -EINVAL. */
KHO_API int kho_scan_open(struct kho *client, const char *collection, size_t memory_max,
                          struct kho_scan **ret_scan);

typedef void (*kho_scan_cb)(struct kho *client, int status, const struct kho_result *results,
                            size_t count, int done, void *arg);

/* The next page: up to some thousand records, or none though it isn't `done`. Results and statuses
 * are those of kho_list. A page that fails or is cancelled has no records and loses none: the scan
 * may go on. Errors of the call: -EALREADY (the page before hasn't ended), KHO_ECLOSED, -ENOMEM,
 * -EINVAL. */
KHO_API int kho_scan_next(struct kho *client, struct kho_scan *scan, uint32_t deadline_ms,
                          kho_scan_cb cb, void *arg, kho_call_id *ret_call);
/* Cancels a page whose callback is yet to run, and frees the scan, done or not; within its
 * callback, too. Takes NULL. Scans that are still open go with their client. */
KHO_API void kho_scan_close(struct kho *client, struct kho_scan *scan);

/* --- The cluster ------------------------------------------------------------------------------ */

struct kho_collection_info {
    const char *name;
    uint32_t id;
    unsigned replicas;
    int separator; /* of the placement key, -1: none */
};

struct kho_cluster_info {
    uint8_t cluster[16];
    uint64_t epoch; /* 0: no map yet */
    uint64_t map_hash;
    uint32_t partitions;
    unsigned replicas, write_quorum, read_quorum;
    const char *home;
    size_t node_count;
    size_t collection_count;
    const struct kho_collection_info *collections;
    int in_etcd; /* changes are decided in etcd, not at `home` */
};

/* What the client's map says; lent until the next callback or call. KHO_ENOMAP before `opened`. */
KHO_API int kho_cluster(struct kho *client, struct kho_cluster_info *ret_info);

/* A node, seed or etcd member that the client cannot use, and why. */
enum kho_peer_kind { KHO_PEER_NODE = 1, KHO_PEER_SEED, KHO_PEER_ETCD };
struct kho_peer_error {
    enum kho_peer_kind kind;
    /* KHO_ERESOLVE, KHO_ERESOLVER, KHO_ENOTKHO, KHO_ECLUSTER, KHO_EINCARNATION, -ECONNREFUSED,
     * -ETIMEDOUT, -EMFILE, or another code that the node or the kernel reported. */
    int cause;
    char name[33];                   /* of a node in the map; otherwise empty */
    char address[KHO_ADDRESS_SIZE];  /* "HOST:PORT", or the URL of an etcd member */
    char found_at[KHO_ADDRESS_SIZE]; /* where kho_locate found the node instead; otherwise empty */
};

/* Explains a failed open, KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_EINDOUBT, KHO_EHOMEAWAY or
 * KHO_EETCDAWAY: lists the peers whose latest connection failed or is overdue. Seeds are listed
 * only while the client has no map. Writes up to `capacity` entries and returns how many there are,
 * which may be more. It does no I/O and may be called in a callback. */
KHO_API size_t kho_peer_errors(struct kho *client, struct kho_peer_error *ret_errors,
                               size_t capacity);

/* Makes a collection; separator -1: none; replicas 0: the cluster's. Ends when a majority of the
 * nodes has the new map. KHO_ECOLLECTIONEXISTS; KHO_EETCD: etcd decides, and options.etcd names
 * none. KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_EHOMEAWAY and KHO_EETCDAWAY are no refusal: it may
 * have been decided already and the collection appear; a second call then says that it exists. */
KHO_API int kho_collection_create(struct kho *client, const char *name, int separator,
                                  unsigned replicas, uint32_t deadline_ms, kho_done_cb cb,
                                  void *arg);

#ifdef __cplusplus
}
#endif

#endif
