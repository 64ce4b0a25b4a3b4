/* kho.h: libkho, the client of a kho cluster. Installed, with error.h.
 *
 * What it promises (README, "What it guarantees"): a write that ended KHO_APPLIED is on stable
 * storage on W of the record's R replicas (2 of 3 by default), and every read that begins later
 * returns it or a newer one. Nothing here weakens that.
 *
 * Two layers:
 *   struct kho           asynchronous, on the caller's libuv loop. All calls on it, and all its
 *                        callbacks, belong to the loop's thread. No call blocks.
 *   struct kho_blocking  for programs without a loop: runs one in a thread of its own. Any
 *                        number of threads may call it; a call returns when its operation ended.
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
struct kho_blocking;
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

/* The client's map as bytes, lent until the next callback or call: what kho_cluster_init handed
 * over, as changes have made it since. A copy is for people to keep and look at: the nodes keep the
 * map themselves, and nothing ever takes one back from a file, since an older one would undo what
 * was decided after it. KHO_ENOMAP before `opened`. */
KHO_API int kho_map_export(struct kho *client, const void **ret_map, size_t *ret_len);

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

/* Finds nodes whose addresses have changed. It connects to every address in the map and in the list
 * `addresses` (copied), and recognises the nodes by their incarnations. If a node does not respond
 * at its address in the map but responds at another, this client uses the other from then on, and
 * kho_peer_errors reports it. The map is unchanged until KHO_NODE_MOVE records the address.
 * Addresses that are still silent at the deadline count as failed. The callback receives 0,
 * KHO_ECANCELED or -ENOMEM. Errors of the call: KHO_ENOMAP before `opened`, -EINVAL for an invalid
 * address, KHO_ECLOSED, -ENOMEM. */
KHO_API int kho_locate(struct kho *client, const char *addresses, uint32_t deadline_ms,
                       kho_done_cb cb, void *arg);

/* What one node says of itself. */
struct kho_node_status {
    const char *name;
    const char *address;
    uint16_t port;
    const char *zone;
    int status; /* 0, or why it couldn't be asked */
    uint8_t incarnation[16];
    uint64_t epoch;   /* of the map it holds */
    const char *role; /* in our map: "member", "joining", "draining" or "out" */
    int forked;       /* it holds another map of the epoch in force: 'kho repair' ends that */
    size_t stat_count;
    const char *const *stat_names; /* kho_stat_sentence() says what each means */
    const uint64_t *stats;
};
typedef void (*kho_status_cb)(struct kho *client, int status, const struct kho_node_status *nodes,
                              size_t count, void *arg);
KHO_API int kho_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb, void *arg);
/* What a number of that name means, or NULL. */
KHO_API const char *kho_stat_sentence(const char *name);

/* The digest of one collection on one node: equal digests, equal (key hash, version) sets.
 * `records` counts tombstones too. */
struct kho_digest {
    const char *collection;
    const char *node;
    int status; /* 0, or why it couldn't be asked */
    uint64_t records;
    uint64_t bytes;
    uint8_t sum[16];
    uint64_t episodes; /* partitions in which a damage episode is open */
};
typedef void (*kho_digests_cb)(struct kho *client, int status, const struct kho_digest *digests,
                               size_t count, void *arg);
/* collection NULL: all. */
KHO_API int kho_digests(struct kho *client, const char *collection, uint32_t deadline_ms,
                        kho_digests_cb cb, void *arg);

/* Comparison of all replicas of one collection, partition by partition. */
struct kho_verify_result {
    const char *collection;
    uint64_t records; /* the largest count among the replicas, summed */
    uint64_t bytes;
    uint32_t partitions; /* that hold records */
    uint32_t partitions_differing;
    uint32_t partitions_unreached; /* some replica couldn't be asked */
    uint32_t partitions_damaged;   /* some replica has an open episode */
};
typedef void (*kho_verify_cb)(struct kho *client, int status,
                              const struct kho_verify_result *results, size_t count, void *arg);
KHO_API int kho_verify(struct kho *client, const char *collection, uint32_t deadline_ms,
                       kho_verify_cb cb, void *arg);

/* A partition of a collection of which so many copies are damaged, or were made anew, that nobody
 * can say whether all that was acknowledged is still there. */
struct kho_loss {
    char collection[65];
    uint32_t partition;
    unsigned replicas;
    unsigned replicas_damaged;
    uint64_t records;                         /* that are known; they stay */
    uint64_t records_lost;                    /* others, whose newest value no replica can give, */
    struct kho_version lost_first, lost_last; /* and the oldest and newest of those */
};

/* Progress and result of a repair. */
struct kho_repair_result {
    uint32_t partitions; /* to look at */
    uint32_t partitions_done;
    uint32_t partitions_differing;
    uint64_t records_compared;
    uint64_t records_copied;
    uint64_t bytes_copied;
    uint64_t records_lost; /* no replica could give the newest value */
    /* Of puts that were never acknowledged and left a version whose value no replica has: given
     * up, for the version before. */
    uint64_t records_dropped;
    uint64_t episodes_found; /* partitions with an open episode, replica by replica */
    uint64_t episodes_closed;
    uint64_t nodes_unreached;
    uint64_t epoch;
    uint32_t partitions_moving; /* whose replica sets change still */
    uint32_t partitions_moved;  /* of them, those whose new replicas have everything */
    uint64_t layouts_finished;  /* changes of the layout that this repair brought to their end */
    /* At the end: what it couldn't mend for want of copies; lent for the callback. */
    const struct kho_loss *losses;
    size_t loss_count;
    /* With accept_loss: of the episodes closed, those that were by the caller's word alone; and
     * versions, replica by replica, that were given up though they may have been acknowledged. */
    uint64_t episodes_accepted;
    uint64_t records_accepted;
    uint64_t deletes_dropped; /* so old that no replica has to remember them any longer */
    uint64_t records_filled;  /* of those copied, what came in whole blocks */
};
typedef void (*kho_repair_cb)(struct kho *client, int status,
                              const struct kho_repair_result *result, int done, void *arg);
/* As fast as nodes and disks allow. */
#define KHO_PACE_NONE UINT64_MAX
struct kho_repair_options {
    size_t struct_size;
    const char *collection; /* NULL: all */
    /* What it copies at most; 0: 64 MiB. It copies less while services put or get records and nodes
     * answer later than they do at best: down to a 64th, or to 1 MiB. KHO_PACE_NONE: all that goes,
     * whoever waits. */
    uint64_t bytes_per_second;
    /* For who repairs all the time, under writes: what is on its way to the last replica differs
     * for a moment and needs no repair. Only partitions that differ in four looks, so far apart
     * each, are worked on. 0: one look is enough. */
    uint32_t settle_ms;
    /* Goes on where so many copies are damaged that acknowledged records may be lost, which else
     * ends it with KHO_EOVERLAP or KHO_EDAMAGED: what the replicas have left is from then on what
     * there is, an older value in place of a lost one. Only where all replicas of a partition
     * answer. It can't be undone: tell a person the losses of a repair without it first, and ask.
     * The nodes' logs keep it. -EOPNOTSUPP: some node is too old for it. */
    int accept_loss;
};
/* `options` NULL: all collections at the default pace. Makes the replicas of a collection equal:
 * brings the map to nodes that are behind, raises the epoch where episodes are open, compares,
 * copies what differs, closes episodes. A repair of all collections also brings a change of the
 * layout to its end (kho_node_add and what follows it): copies the partitions that change to their
 * new replicas, and decides the map in which the new layout stands alone once a majority of it has
 * everything; and where it found all equal, it has the replicas forget old deletes, for
 * which it raises the epoch once more. `cb` runs with done 0 when there is something to do and as
 * it goes on (about twice a second), and once with done 1. Ends with 0; KHO_EUNAVAILABLE: some
 * replica was out of reach, the rest is done; KHO_EOVERLAP: episodes overlap; KHO_EDAMAGED:
 * records_lost; KHO_EMOVING: the layout still changes, since some new replica lacks something. */
KHO_API int kho_repair(struct kho *client, const struct kho_repair_options *options,
                       kho_repair_cb cb, void *arg, kho_call_id *ret_call);

/* Who repairs, of several programs that could: each copy is harmless however many make it, but one
 * at work is enough. */
#define KHO_LEASE_NAME 40
struct kho_lease {
    int held;         /* by this client */
    uint32_t left_ms; /* how long the lease lasts unless its holder renews it: 60 s at most */
    const char *name; /* whose it is: the name that the holder gave; lent for the callback */
};
typedef void (*kho_lease_cb)(struct kho *client, int status, const struct kho_lease *lease,
                             void *arg);
/* Takes the cluster's lease of repairs for ttl_ms, or renews it, unless another client holds it.
 * ttl_ms 0: gives it back. `name`: for people, up to 40 bytes of it are kept; may be NULL. It is
 * advice: a node keeps it in memory, the home or the first after it that answers, and two clients
 * that reach different nodes may both have one. KHO_EUNAVAILABLE: no node answers; -EOPNOTSUPP:
 * those that do are too old to know leases. */
KHO_API int kho_lease(struct kho *client, const char *name, uint32_t ttl_ms, uint32_t deadline_ms,
                      kho_lease_cb cb, void *arg);

/* Makes a collection; separator -1: none; replicas 0: the cluster's. Ends when a majority of the
 * nodes has the new map. KHO_ECOLLECTIONEXISTS; KHO_EETCD: etcd decides, and options.etcd names
 * none. KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_EHOMEAWAY and KHO_EETCDAWAY are no refusal: it may
 * have been decided already and the collection appear; a second call then says that it exists. */
KHO_API int kho_collection_create(struct kho *client, const char *name, int separator,
                                  unsigned replicas, uint32_t deadline_ms, kho_done_cb cb,
                                  void *arg);

/* Drops a collection with all its records, for good. Ends when a majority of the nodes has the new
 * map: from then on nobody reads or writes there, whoever still does is told KHO_ENOCOLLECTION. A
 * node discards the records when it gets the map, one that slept when it wakes up, and compaction
 * gives back what they take of the disk. One made later under the same name is another one.
 * KHO_ENOCOLLECTION: there is none of that name. KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_EHOMEAWAY and
 * KHO_EETCDAWAY are no refusal: call it again. */
KHO_API int kho_collection_drop(struct kho *client, const char *name, uint32_t deadline_ms,
                                kho_done_cb cb, void *arg);

/* Gives a collection another name, in one step: whoever reads `to` finds the old records until then
 * and the new ones from then on. With take_over, one that has that name already is called
 * "<to>.<id>" instead; else that is KHO_ECOLLECTIONEXISTS. Writes under way to a name that goes to
 * another one end with KHO_ECOLLECTIONGONE and may be made again. KHO_ENOCOLLECTION: there is none
 * of the old name, which is also what a second call says. */
KHO_API int kho_collection_rename(struct kho *client, const char *name, const char *to,
                                  int take_over, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* Fetches the latest committed map from the map authority: the home node, or etcd. Other calls
 * check names and states against the client's map, which may be outdated, so an admin tool calls
 * this first. Ends with 0 when the client's map is current, or when the home node has lost its data
 * directory and no other node has a newer map. Otherwise the client has the newest map of the
 * reachable nodes, and the status says why the authority could not confirm it: KHO_EHOMEAWAY,
 * KHO_EETCDAWAY, KHO_EETCD (options.etcd is NULL), or another error of kho_cluster_move. */
KHO_API int kho_map_refresh(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* Brings the client's map to the nodes that hold an older one or none. Ends with the first error,
 * or KHO_EUNAVAILABLE where a node couldn't be reached. A node answers when all its shards have the
 * map, or a second after the first one: a slow shard follows by itself. */
KHO_API int kho_map_push(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* Takes a node back whose data folder was made anew: puts its present incarnation into the map,
 * every partition of it as an open episode, for kho_repair to close. -ENOENT: no node of that
 * name; -EALREADY: the map names its present incarnation, and it has a map (where it has none, that
 * of an interrupted call is brought to all); -EEXIST: another node of the map answers there. */
KHO_API int kho_node_readmit(struct kho *client, const char *name, uint32_t deadline_ms,
                             kho_done_cb cb, void *arg);

/* --- Changes of the nodes --------------------------------------------------------------------- */

/* A change of the nodes says what shall be: who is there, with which weight, in which zone. What
 * that moves is done in rounds. A round is one decided map in which some partitions have their old
 * replicas and their new ones, so that every operation needs a majority of both; kho_repair
 * copies them and decides the map in which the new ones stand alone; KHO_NODE_BALANCE begins the
 * next round, until none is left. Each step may be interrupted at any point and run again, by
 * whomever.
 *
 * UNDRAIN of a node that gives partitions away, and REMOVE of one that gets some, take the whole
 * round under way back and begin none. What weights and zones still call for then is told in
 * `partitions_left`, for KHO_NODE_BALANCE. */
enum kho_node_verb {
    KHO_NODE_ADD = 1, /* `name` at `address`, a running node that belongs to no cluster */
    KHO_NODE_DRAIN,   /* `name` gives all it holds to the others; reads and writes go on there */
    KHO_NODE_UNDRAIN, /* `name` takes its share again */
    KHO_NODE_REPLACE, /* `by` at `address` takes the place of `name`, which may be lost for good */
    KHO_NODE_REMOVE,  /* `name`, which holds nothing any more, leaves the map */
    KHO_NODE_SET,     /* `weight` and `zone` of `name` */
    KHO_NODE_HOME,    /* `name` decides the changes from now on */
    KHO_NODE_BALANCE, /* nothing but the next round */
    KHO_NODE_MOVE /* `name` answers at `address` from now on; with a new folder it is readmitted */
};
struct kho_node_change {
    size_t struct_size;
    enum kho_node_verb verb;
    const char *name; /* [a-z0-9-], up to 32 characters */
    const char *by;
    const char *address; /* "HOST:PORT" */
    const char *zone;    /* NULL: ADD: a zone of its own; REPLACE, SET: as it was */
    unsigned weight;     /* 0: ADD: 100; REPLACE, SET: as it was */
    /* HOME: the present home is lost for good. The other nodes are told at once, without its word.
     * It must be true: where it still runs somewhere, two sides may decide different maps. */
    int force;
    int plan;                /* nothing is changed: what it would take is told */
    uint32_t partitions_max; /* of one round; 0: as many as a map can hold */
    /* HOME with force: names of all nodes that are lost for good, the old home's, too: "a,b". The
     * others than it else have a say in what is decided. NULL: only the home is lost. */
    const char *lost;
};
struct kho_node_change_result {
    uint64_t epoch;            /* of the map that was decided, or is in force */
    uint32_t partitions;       /* whose replica sets change in this round */
    uint32_t partitions_left;  /* and in rounds after it */
    uint64_t replicas;         /* to be filled, in all rounds */
    uint64_t replicas_at_risk; /* plan: partitions of which a present replica is out of reach now */
    uint64_t records, bytes;   /* plan: what those replicas have to be sent, uncompressed */
    uint32_t fullest, fullest_after; /* the fullest node over its share, in thousandths */
    int unchanged; /* 1: the map already contained the result, so no new map was committed */
};
/* `result` is lent for the call. */
typedef void (*kho_node_change_cb)(struct kho *client, int status,
                                   const struct kho_node_change_result *result, void *arg);
/* Ends when a majority of the nodes has the new map; a change that is in force already ends with 0.
 * -ENOENT: no node of that name; -EEXIST: a node of that name, or that node, is in the map;
 * -EINVAL: a name, an address, a zone or a weight is no good, HOME of a node that joins or drains,
 * or fewer nodes would take records than each has replicas;
 * -EBUSY: REMOVE, and it holds partitions still, or MOVE to a new folder, and the node answers
 * where it was; KHO_EMOVING: another change's round is under way, run kho_repair; a cause
 * from struct kho_peer_error: no node responds at the address; KHO_EADDRESS: the address cannot
 * work from other machines; -EADDRINUSE: another node of the map has it; -EOPNOTSUPP: the host name
 * has more than 64 characters and a node is too old for that; KHO_ECLUSTER: the one there belongs
 * to another cluster; KHO_EINCARNATION: MOVE, and it has held something else; KHO_EHOMEAWAY: the
 * home, which decides, doesn't answer; KHO_ETOOLARGE. */
KHO_API int kho_node_change(struct kho *client, const struct kho_node_change *change,
                            uint32_t deadline_ms, kho_node_change_cb cb, void *arg);

/* --- Where changes are decided ---------------------------------------------------------------- */

struct kho_cluster_move {
    size_t struct_size;
    /* NULL: etcd (options.etcd) decides from now on. A name: that node does, in its place. */
    const char *home;
    /* Etcd decides, but what it held is lost for good, or shall be left: the one named here takes
     * its place. A node decides, and etcd holds a map of before it did: that is replaced. It must
     * be true: where the other still decides, two sides may decide different maps. */
    int force;
    int reserved; /* 0 */
};
/* Safe to interrupt at any point, and to call again. Ends when the new decider holds the map and a
 * majority of the nodes has it; 0 also where it was so already. KHO_EETCD: options.etcd is NULL;
 * KHO_EETCDAWAY: no member answers; KHO_EETCDMAP: this etcd isn't the one that the map names, or
 * has lost what it held; KHO_EDENIED: its user or password is refused; KHO_ENOTHOME: `home` names
 * another node than the one that decides, and etcd doesn't (KHO_NODE_HOME is for that); -ENOENT: no
 * node of that name; -EINVAL: it joins or drains; KHO_EUNAVAILABLE: it doesn't answer, or too few
 * do; and what kho_node_change may end with. */
KHO_API int kho_cluster_move(struct kho *client, const struct kho_cluster_move *move,
                             uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* What a change of the layout has still to do. */
enum kho_moving_cause {
    KHO_MOVING_GOES = 0,    /* nothing holds it up: it needs a repair at work */
    KHO_MOVING_SOURCE_AWAY, /* `node` doesn't answer, and of the partition's old replicas fewer are
                               left than must be copied from (the read quorum) */
    KHO_MOVING_SOURCE_DAMAGED, /* `node` has an episode open there: kho_repair closes it */
    KHO_MOVING_TARGET_AWAY, /* `node` doesn't answer, and of the new replicas no write quorum does
                             */
    KHO_MOVING_RECORD_LOST  /* `node` has `version` of a record of `collection`, and nobody in reach
                               can give its value */
};
struct kho_moving {
    uint64_t epoch;
    uint32_t partitions; /* whose replica sets change; 0: none */
    uint32_t
        partitions_whole;     /* of them, whose new replicas have as many records as the old ones */
    uint32_t partitions_held; /* of them, held up; the first of them is told */
    /* To be sent in this round, and of that still; uncompressed, replica by replica. Under writes
     * they are off by what is in flight. */
    uint64_t records, bytes;
    uint64_t records_left, bytes_left;
    enum kho_moving_cause cause;
    /* Of the cause; without one, of the first new replica that lacks something: where it takes
     * nothing, kho_status tells why. `node` is NULL where nothing is lacking. */
    uint32_t partition;
    const char *node, *collection; /* lent for the callback */
    struct kho_version version;
};
typedef void (*kho_moving_cb)(struct kho *client, int status, const struct kho_moving *moving,
                              void *arg);
/* How far the change under way has come, as the nodes' digests tell it. */
KHO_API int kho_moving(struct kho *client, uint32_t deadline_ms, kho_moving_cb cb, void *arg);

/* How a new cluster is made from running nodes that have no map yet. */
struct kho_cluster_plan {
    size_t struct_size;
    const char *addresses; /* "HOST:PORT,…": the nodes; the first is the map's home */
    const char *names;     /* "a,b,c": one a node, or NULL: a, b, c, … */
    const char *zones;     /* one a node, or NULL: each its own */
    uint32_t partitions;   /* 0: 4,096 */
    unsigned replicas;     /* 0: 3, or the number of nodes if that is less */
    unsigned write_quorum; /* 0: a majority of replicas */
    unsigned read_quorum;  /* 0: the fewest that overlap with the write quorum */
};
typedef void (*kho_init_cb)(int status, const char *message, const void *map, size_t map_len,
                            void *arg);
/* Asks each node for incarnation and shard count, computes the map and pushes it. `message` names
 * the node and the cause of a failure. `map` is lent: write it to a file for safe keeping. With a
 * failure it is NULL, unless the cluster exists by then and only some nodes lack the map: a repair
 * brings it. Refused with -EEXIST where a node has a map already, and with KHO_EADDRESS if an
 * address cannot work from other machines. */
KHO_API int kho_cluster_init(struct uv_loop_s *loop, const struct kho_cluster_plan *plan,
                             uint32_t deadline_ms, kho_init_cb cb, void *arg);

/* --- The blocking layer ----------------------------------------------------------------------- */

/* What a blocking call returns. Free with kho_results_free; all inside belongs to it. */
struct kho_results {
    size_t count;
    const struct kho_result *records;
    struct kho_cursor next; /* kho_blocking_list */
    int done;
};
KHO_API void kho_results_free(struct kho_results *results);

/* Opens and waits for the map, at most options->deadline_ms. Where the bound of bytes in flight is
 * reached, later calls wait for room until their deadlines, in order, instead of KHO_EBUSY. */
KHO_API int kho_blocking_open(const struct kho_options *options, struct kho_blocking **ret_client);
/* Drains as kho_close does and frees. No other call may be under way or come later. Takes NULL. */
KHO_API void kho_blocking_close(struct kho_blocking *client);

/* As their asynchronous namesakes. They return the error of the call, or 0 with *ret_results, whose
 * records have each their own status. */
KHO_API int kho_blocking_put(struct kho_blocking *client, const char *collection,
                             const struct kho_item *items, size_t count, uint32_t deadline_ms,
                             struct kho_results **ret_results);
KHO_API int kho_blocking_del(struct kho_blocking *client, const char *collection,
                             const struct kho_item *items, size_t count, uint32_t deadline_ms,
                             struct kho_results **ret_results);
KHO_API int kho_blocking_append(struct kho_blocking *client, const char *collection,
                                const struct kho_item *items, size_t count, uint32_t deadline_ms,
                                struct kho_results **ret_results);
KHO_API int kho_blocking_get(struct kho_blocking *client, const char *collection,
                             const struct kho_item *items, size_t count, uint32_t deadline_ms,
                             struct kho_results **ret_results);
KHO_API int kho_blocking_stat(struct kho_blocking *client, const char *collection,
                              const struct kho_item *items, size_t count, uint32_t deadline_ms,
                              struct kho_results **ret_results);
KHO_API int kho_blocking_list(struct kho_blocking *client, const char *collection,
                              const struct kho_cursor *from, size_t limit, unsigned flags,
                              uint32_t deadline_ms, struct kho_results **ret_results);
/* A whole scan (kho_scan_open); the deadline is of each page. `each` runs on the caller's thread
 * with records that are lent until it returns, and may call the client. Returns 0, the error of a
 * page, or what `each` returned if not 0, which ends the scan. */
typedef int (*kho_blocking_scan_cb)(const struct kho_result *results, size_t count, void *arg);
KHO_API int kho_blocking_scan(struct kho_blocking *client, const char *collection,
                              size_t memory_max, uint32_t deadline_ms, kho_blocking_scan_cb each,
                              void *arg);
KHO_API size_t kho_blocking_peer_errors(struct kho_blocking *client,
                                        struct kho_peer_error *ret_errors, size_t capacity);
KHO_API int kho_blocking_flush(struct kho_blocking *client, uint32_t deadline_ms);
KHO_API int kho_blocking_collection_create(struct kho_blocking *client, const char *name,
                                           int separator, unsigned replicas, uint32_t deadline_ms);

#ifdef __cplusplus
}
#endif

#endif
