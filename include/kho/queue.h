/* queue.h: libkho's completion queue, for bindings and for event loops other than libuv.
 *
 * A queue runs an asynchronous client (kho.h) in a thread of its own. Any thread submits a request
 * with a tag. The request's completion has the same tag. Completions are taken in batches, and a
 * file descriptor shows when there are some. The queue never calls the program back.
 *
 * Every function may be called from any number of threads at once, except kho_queue_destroy.
 * Guarantees, limits and error codes are those of kho.h. Requests start in the order in which they
 * were accepted. In a child created by fork(), kho_queue_submit returns KHO_EFORKED for an
 * inherited queue, and the other calls return KHO_ECLOSED or have no effect.
 *
 * The caller's thread. Handing a request to the queue's thread and back costs about as much as a
 * small get. While a request is the only one in flight, its caller may therefore do the client's
 * work itself: in kho_queue_wait after KHO_REQUEST_WAIT, and in kho_queue_submit and kho_queue_take
 * with the option polling. It does so only if it has 128 KiB of stack left. The queue's thread does
 * whatever remains afterwards, such as writing to a lagging replica. No signal ends a wait. A
 * handler that interrupts one of these functions may hold up other threads' requests, and must
 * neither use the queue nor jump out.
 *
 * Implausible requests. A request that probably has a mistake which would destroy records completes
 * with -EINVAL and a `detail`, and writes nothing. These requests are implausible:
 * - a write whose expiry time is more than a minute in the past, unless it has a token, the
 *   condition KHO_IF_NEWER or the flag KHO_REQUEST_KEPT_EXPIRY;
 * - a new collection whose retention or period of keeping deletes is set, but below one day;
 * - an erasure of a group that is empty or continues after the separator, such as "42/photo", and
 *   an erasure of groups in a collection without a separator.
 *
 * Batching. After 32 or more requests have completed at once, the queue waits for the same number
 * of new requests, so that they share network messages and commits. It waits for at most 4 ms, and
 * a request with KHO_REQUEST_PRIVATE starts at once.
 *
 * Backpressure. The option inflight_bytes_max limits the memory of the requests in flight, which
 * includes about 400 bytes per record. A request that does not fit is not copied, and waits in a
 * first-in, first-out list, the "line". When it is first in line and fits, the queue reserves its
 * share of the limit ("room") and completes it with KHO_EBUSY. The caller then submits it again:
 *
 *     if (kho_queue_submit(queue, &request) == KHO_QUEUE_WAITING) {
 *         ... take the completion with request.tag ...
 *         if (completion.status == KHO_EBUSY)
 *             kho_queue_submit(queue, &request);    // there is now room for it
 *     }
 *
 * A thread that may block sets KHO_REQUEST_BLOCK instead. It must not do so while it has yet to
 * repeat a waiting request, because the new one may wait for that. A request always fits if nothing
 * else is in flight or waiting.
 *
 * Deletes and erasures have a line and a limit of their own. A write gets no room while an earlier
 * write in the other line may have one of its keys, and has yet to be submitted again. An erasure
 * of groups may have any key of its collection. A delete that waits for such a write holds up no
 * other delete. The line of the deletes also takes the requests that connect, list or create
 * collections, or advance a receipt.
 *
 * The host relay. With the option relay, the client runs in another process, and serves other
 * queues too. The guarantees stay the same, with these differences:
 * - inflight_bytes_max is at most 4 MiB, so that one queue cannot crowd out the others.
 * - A batch with more than 32 MiB of values runs in parts, one after another, and later writes wait
 *   for its last part. A get waits while the queue's earlier gets may return 64 MiB. If a value is
 *   much longer than those that the queue has read last, the nodes may have to send it twice.
 *   A page of a scan or a feed does not count, because it may have to wait for a long time.
 * - The counters and the events are those of the shared client.
 * - The first call that the nodes serve sets cluster_id, for all later relays and a fallback.
 * - A flush also waits for the other queues' earlier writes, and can fail because of them.
 * - Closing does not wait for lagging replicas, because the relay goes on sending to them.
 * - If the relay is late, a request ends about 100 ms after its deadline or its cancellation.
 * - If the relay dies, a write that it has proposed ends in doubt, with its token. Other requests
 *   are repeated in a new relay, except for these, which fail with KHO_EUNAVAILABLE: an erasure
 *   that has begun, the creation of a collection, a write that a later one has passed, and the
 *   first flush that covers earlier writes. A feed continues, but all further pages of a scan fail
 *   with -ESTALE.
 * - If no relay works, the queue falls back to a client of its own until it closes, and reports the
 *   event relay_not_shared. It waits for a new relay for a quarter of a request's time, between
 *   250 ms and 4 s. It leaves a relay that then does not run for a further second, once the
 *   deadlines of the erasures that it has begun have passed. It also falls back if a request has
 *   outlived four relays. The requests in flight fare as after a death (R19). */
#ifndef KHO_QUEUE_H
#define KHO_QUEUE_H

#include <kho/erasure.h>
#include <kho/feed.h>
#include <kho/kho.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kho_queue;

/* What a request does. Each comment lists the members of struct kho_request that apply. */
enum kho_operation {
    /* `collection`, `items` and `count`, as for kho_put, kho_del, kho_append, kho_get, kho_stat. */
    KHO_OP_PUT = 1,
    KHO_OP_DEL = 2,
    KHO_OP_APPEND = 3,
    KHO_OP_GET = 4,
    KHO_OP_STAT = 5,
    /* One page of kho_list: `collection`, `cursor`, `count` as the page's size, and the flag
     * KHO_REQUEST_WITH_VALUES. */
    KHO_OP_LIST = 6,
    /* The next page of a scan: `scan`, `collection`, and `count` as the `memory_max` of
     * kho_scan_open. The first request with a new `scan` number opens that scan, and
     * kho_queue_scan_close frees it. After a failed page, the next request continues where that
     * page began. The exception is -ENOMEM: after it, all later pages of the scan may fail. */
    KHO_OP_SCAN = 7,
    /* Waits until all replicas have the earlier writes, as kho_flush does. */
    KHO_OP_FLUSH = 8,
    /* Waits until the client has the cluster map. This is optional, but reports a wrong address
     * early. */
    KHO_OP_CONNECT = 9,
    /* kho_collection_create: `collection`, `separator`, `replicas`, `expiry`, `retention_s`,
     * `keep_deletes_s`, `quota_bytes`, `unaudited`, `compression` and `locked_for_s`. */
    KHO_OP_COLLECTION_CREATE = 10,
    /* Fetches the newest map that is reachable, and lists its collections. */
    KHO_OP_COLLECTIONS = 11,
    /* Reads the client's counters, as kho_counters does. Backpressure never delays it. */
    KHO_OP_COUNTERS = 12,
    /* Not a request: the completion carries a log event, and has the tag 0. The queue keeps the
     * latest 256 events that have not been taken. */
    KHO_OP_EVENT = 13,
    /* The next page of a feed (feed.h): `scan`, `collection`, `feed_cursor`, `count` as the option
     * value_len_max, and the flags for the other options. A feed is opened and freed like a scan,
     * and keeps the cursor and the options of its first request. The completion has `records` and
     * `feed_cursor`, and `done` is set if the feed has caught up. */
    KHO_OP_FEED = 14,
    /* kho_list_group: like KHO_OP_LIST, and the key of items[0] names the group. With the flag
     * KHO_REQUEST_ORDERED, the keys of items[1], items[2] and items[3] are the `start`, `end` and
     * `after` of a struct kho_range, and the flag KHO_REQUEST_REVERSE applies. */
    KHO_OP_LIST_GROUP = 15,
    /* kho_erase of keys: `collection`, `items`, `count`, `part` and `parts`. The completion has
     * `receipt`, and `done` is set if that is complete. After an error, records may have been
     * deleted without a receipt, so repeat the request. After KHO_EHELD, `detail` names the case,
     * and after KHO_ELOCKED the key.
     * After KHO_ENOTFOUND, nothing was deleted, and `detail` names the absent key. */
    KHO_OP_ERASE = 16,
    /* Like KHO_OP_ERASE, but each item names a group. It fails with KHO_ENOMAP until the client has
     * connected. */
    KHO_OP_ERASE_GROUPS = 17,
    /* kho_receipt_advance: the value of items[0] is the receipt. It completes like KHO_OP_ERASE.
     * After an error, keep the receipt that was passed. */
    KHO_OP_RECEIPT_ADVANCE = 18,
    /* Lists the collections on which the client has any right: all of them for an admin or in an
     * insecure cluster. If `collection` is set, only that one is listed. It does no I/O, and uses
     * the client's current map, which KHO_OP_COLLECTIONS brings up to date. */
    KHO_OP_COLLECTIONS_GRANTED = 19,
    /* Measures `collection` on its replicas. The completion has one counter, with the size that
     * counts towards the quota. Replicas that do not respond are left out. */
    KHO_OP_USAGE = 20
};

enum kho_request_flag {
    KHO_REQUEST_WITH_VALUES = 1,
    /* If the request does not fit, kho_queue_submit blocks until it does, and never returns
     * KHO_QUEUE_WAITING. Memory becomes free even if no thread is taking completions. */
    KHO_REQUEST_BLOCK = 2,
    /* The completion goes to kho_queue_wait, and not to kho_queue_take. */
    KHO_REQUEST_PRIVATE = 4,
    /* The items' expiry times were read from existing records, so they may have passed. */
    KHO_REQUEST_KEPT_EXPIRY = 8,
    KHO_REQUEST_HEADERS_ONLY = 16, /* the option headers_only of a feed */
    KHO_REQUEST_DISK_ORDER = 32,   /* the option disk_order of a feed */
    KHO_REQUEST_ORDERED = 64,      /* see KHO_OP_LIST_GROUP */
    KHO_REQUEST_REVERSE = 128,
    KHO_REQUEST_OBJECTS = 256, /* the new collection holds objects */
    /* For a put, del or append of one item, with or without a token. While the write's status is
     * KHO_EINDOUBT, the queue pauses and presents its token again, until the deadline, a
     * cancellation or the shutdown. It never repeats the write, so the status may be
     * KHO_ENOTAPPLIED. If a request with a token fails as a whole, its write remains in doubt. */
    KHO_REQUEST_RESOLVE = 512,
    KHO_REQUEST_ACCEPT_ABSENT = 1024, /* the flag KHO_ERASE_ACCEPT_ABSENT of an erasure */
    /* With KHO_REQUEST_PRIVATE: the caller calls kho_queue_wait next, and the request need not
     * start before that. This makes a lone request faster. */
    KHO_REQUEST_WAIT = 2048
};

/* A request. Zero it, then set what applies. The queue copies everything that it points to.
 * A later release may read further members behind these, but only if a new flag announces them. */
struct kho_request {
    uint64_t tag;         /* a nonzero id, unique until its completion has been taken */
    int operation;        /* enum kho_operation */
    unsigned flags;       /* enum kho_request_flag */
    uint32_t deadline_ms; /* includes waiting for memory; 0 selects the option deadline_ms */
    unsigned replicas;
    const char *collection;
    const struct kho_item *items;
    size_t count;
    struct kho_cursor cursor;
    uint64_t scan;                             /* the caller's nonzero id for a scan or feed */
    const char *separator;                     /* the byte that ends a key's group, or NULL */
    const struct kho_feed_cursor *feed_cursor; /* where a feed resumes; NULL is the start */
    int expiry; /* this and the other settings below: see struct kho_collection_info */
    uint32_t retention_s;
    uint32_t keep_deletes_s;
    uint16_t part, parts; /* see struct kho_erasure */
    uint64_t quota_bytes;
    int unaudited;
    int compression;
    /* The actor of this request, as for kho_set_actor; NULL selects the option actor. A scan or a
     * feed keeps the actor of its first request. An invalid one fails like an implausible request.
     */
    const char *actor;
    uint64_t locked_for_s;
    uint64_t reserved[3]; /* must be zero */
};

/* The result of a request. It owns the memory that it points to until kho_completions_release, even
 * if the queue is destroyed first. */
struct kho_completion {
    uint64_t tag;
    int operation; /* as in the request */
    /* Negative if the request failed as a whole. `count` is then 0, and nothing was written, except
     * possibly by an erasure. Otherwise it is the number of records whose own status is not 0. So 0
     * means that everything has succeeded. */
    int status;
    size_t count; /* the length of the array below */
    union {
        const struct kho_result *records;              /* every operation on records or pages */
        const struct kho_collection_info *collections; /* the listings of collections */
        const struct kho_counter *counters;            /* KHO_OP_COUNTERS and KHO_OP_USAGE */
        const struct kho_event *event;                 /* KHO_OP_EVENT */
        const uint8_t *receipt; /* an erasure's receipt, in the format of a receipt file */
    };
    const char *detail;     /* what caused a negative `status`, as text, or NULL */
    struct kho_cursor next; /* for a listing: the cursor of the next page */
    int done;               /* a listing, scan or receipt is complete, or a feed has caught up */
    void *memory;           /* private to the library */
    const struct kho_feed_cursor *feed_cursor; /* KHO_OP_FEED: where to resume after this page */
    uint64_t reserved[2];
};

/* Creates a queue and starts to connect, without waiting. The options are copied. Returns 0, the
 * errors of kho_open, or -errno if a thread or a file descriptor cannot be created. */
KHO_API int kho_queue_open(const struct kho_options *options, struct kho_queue **ret_queue);
/* Begins to close the queue, and returns at once. New requests and waiting ones fail with
 * KHO_ECLOSED. Accepted requests run to their end, as under kho_close. Repeating it is safe. */
KHO_API void kho_queue_shutdown(struct kho_queue *queue);
/* Shuts the queue down, waits until its client has closed, and frees it with all completions that
 * were not taken. No other call on the queue may be running or follow. NULL is allowed. */
KHO_API void kho_queue_destroy(struct kho_queue *queue);

enum { KHO_QUEUE_WAITING = 1 };

/* Submits a request. Unless the result is negative, exactly one completion follows.
 *
 * Returns 0 if the request was accepted, or KHO_QUEUE_WAITING if it must wait for memory. In the
 * second case the completion's status is KHO_EDEADLINE, KHO_ECANCELED, KHO_ECLOSED, or KHO_EBUSY if
 * its turn has come. After KHO_EBUSY, submit the same request with the same tag, or cancel the tag.
 * Its memory stays reserved until then, and the original deadline applies. If that deadline passes
 * first, the reservation ends without a completion, and the tag is free.
 *
 * Errors: KHO_EKEYSIZE, KHO_EVALUESIZE, KHO_ECOLLECTIONNAME, KHO_ECLOSED, KHO_EFORKED, -EEXIST (the
 * tag is in use), -ENOMEM and -EINVAL. With KHO_REQUEST_BLOCK, also KHO_EDEADLINE and
 * KHO_ECANCELED. */
KHO_API int kho_queue_submit(struct kho_queue *queue, const struct kho_request *request);
/* Cancels a request. Its completion still arrives and has the actual outcome: a write may have been
 * applied or be in doubt, and a page may have succeeded. An unknown tag is ignored. */
KHO_API void kho_queue_cancel(struct kho_queue *queue, uint64_t tag);
/* Frees a scan or feed, and cancels its page as kho_queue_cancel does, whether the page is in
 * flight or waiting. An unknown number is ignored. */
KHO_API void kho_queue_scan_close(struct kho_queue *queue, uint64_t scan);

/* Returns a non-blocking file descriptor that is readable whenever kho_queue_take has a completion
 * or KHO_ECLOSED to return. With the option polling, it is also readable if that function has other
 * work to do. The caller may poll the descriptor, but must not read or close it. In a forked child,
 * this function returns KHO_ECLOSED. */
KHO_API int kho_queue_fd(struct kho_queue *queue);
/* Takes up to `capacity` completions, and returns their number. If there is none, it waits for at
 * most `timeout_ms` (without limit if that is negative), and may then return 0. After a shutdown,
 * it returns KHO_ECLOSED once the client has closed and everything has been taken. It returns
 * -EINVAL if `capacity` is not positive. */
KHO_API int kho_queue_take(struct kho_queue *queue, struct kho_completion *ret_completions,
                           int capacity, int timeout_ms);
/* Takes the completion of a request with KHO_REQUEST_PRIVATE. Returns 0, -ETIMEDOUT after
 * `timeout_ms` (never if that is negative), KHO_ECLOSED in a forked child, or -EINVAL if the tag
 * has no such request or another thread is waiting for it. After -ETIMEDOUT, wait again. */
KHO_API int kho_queue_wait(struct kho_queue *queue, uint64_t tag, int timeout_ms,
                           struct kho_completion *ret_completion);
/* Frees the memory of `count` completions, and zeroes their pointers and counts. Releasing a
 * completion again, or one that is all zeros, has no effect. */
KHO_API void kho_completions_release(struct kho_completion *completions, size_t count);

#ifdef __cplusplus
}
#endif

#endif
