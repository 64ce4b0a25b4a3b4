/* store.h: the collection in which the functions of this directory work.
 *
 * All functions block. Any number of threads may share a queue, but a struct object_store and
 * whatever was created with it belong to one thread at a time. A store owns nothing, so a server
 * fills in a new one for each request. It must outlive its readers, writers and uploads.
 *
 * Functions return 0 or a count, or else an error of libkho or -ENOMEM. A write
 * that may have taken effect returns KHO_EINDOUBT. After any other error, it has had none.
 *
 * Reading needs the right `read`. Writing, deleting and all steps of a multipart upload need only
 * `write`. Listing needs `list`, or `group` for one group. The sweep needs `list` and `write`. */
#ifndef KHO_CLIENT_LIB_OBJECT_STORE_H
#define KHO_CLIENT_LIB_OBJECT_STORE_H

#include <stdatomic.h>

#include <internal/api/client.h>
#include <internal/base/object_access.h>

#include "client/lib/object/key.h"

enum { OBJECT_WINDOW_MAX = 4 };

/* Another thread cancels a store's requests by setting `requested`, and then cancelling the tag. */
struct object_cancellation {
    atomic_bool requested;
    atomic_uint_fast64_t awaited_tag;
};

/* The pointers are borrowed. */
struct object_store {
    struct kho_queue *queue;
    const char *collection;
    uint32_t id; /* of the collection */
    uint64_t dataset;
    int separator;
    uint64_t quota_bytes, locked_for_s;
    bool objects; /* false in a collection of records, which only the functions of this file take */

    /* The caller may set the following members after object_store_init(). */
    uint32_t deadline_ms;      /* of each request, or 0 for the default */
    uint32_t next_deadline_ms; /* unless it is 0, the next request takes and clears it instead */
    struct object_cancellation *cancellation;
    const char *actor; /* as in struct kho_request; kho_blocking_set_actor() does not apply */
    /* How many chunks a transfer has in flight; 0 selects OBJECT_WINDOW_MAX, which is the limit.
     * With 1, nothing is in flight between its calls. */
    unsigned window;
    /* If this is set, it runs before each request. Unless it returns 0, the request is not sent,
     * and fails with that error. */
    int (*admit)(void *arg);
    void *admit_arg;
    char detail[512]; /* libkho's `detail` of the latest request that failed; often empty */
};

/* Prepares a store, and borrows collection->name. For a blocking client, pass the result of
 * kho_blocking_queue(). */
void object_store_init(struct object_store *store, struct kho_queue *queue,
                       const struct kho_collection_info *collection);
/* Completes a store that has only its queue and the name of its collection. Returns 0,
 * KHO_ENOCOLLECTION or another error. */
int object_store_find(struct object_store *store);
/* Copies `detail`, which may be NULL, to the store unless `status` is 0. Returns `status`. */
int object_fail(struct object_store *store, int status, const char *detail);

/* Returns true if uploads and the sweep may work in this collection. */
static inline bool object_collection_is_live(const struct kho_collection_info *collection)
{
    return collection->objects && collection->kind == KHO_COLLECTION_ORDINARY &&
           collection->state == KHO_COLLECTION_LIVE && !collection->fenced;
}
/* Returns 0 if the name still belongs to the store's collection, and that is live. Otherwise it
 * returns KHO_ECOLLECTIONGONE or another error. It does no I/O. */
int object_store_check(struct object_store *store);

/* Returns the number of chunks that a transfer has in flight. */
static inline unsigned object_window(const struct object_store *store)
{
    return store->window >= 1 && store->window < OBJECT_WINDOW_MAX ? store->window
                                                                   : OBJECT_WINDOW_MAX;
}

/* Returns the number of chunks for which a transfer needs memory. */
static inline unsigned object_chunks_held(const struct object_store *store)
{
    return object_window(store) > 1 ? object_window(store) + 1 : 1;
}

/* These work like kho_queue_start(), kho_queue_finish() and kho_queue_call(), with the store's
 * collection and actor. They keep the detail of a failure. */
int object_call_start(struct object_store *store, struct kho_request request, uint64_t *ret_tag);
int object_call_finish(struct object_store *store, uint64_t tag, struct kho_completion *ret);
int object_call(struct object_store *store, struct kho_request request, struct kho_completion *ret);

/* Performs KHO_OP_GET or KHO_OP_STAT for one key, and returns like object_call(). */
int object_record_read(struct object_store *store, enum kho_operation operation, const void *key,
                       size_t key_len, struct kho_completion *ret);
/* Gets one record likewise. A writer can store any value under any key, so this fails with
 * KHO_EVALUESIZE, and uses no memory, if the value is longer than `len_max`, which is not 0. */
int object_record_get(struct object_store *store, const void *key, size_t key_len, size_t len_max,
                      struct kho_completion *ret);
/* Performs KHO_OP_PUT or KHO_OP_DEL for one record, also in a collection of records. It uses
 * KHO_REQUEST_RESOLVE, and repeats a write that was not applied. It returns KHO_EINDOUBT if the
 * outcome stays unknown. After success, *ret_result has the version and the hash, and
 * no pointers; NULL is allowed. */
int object_record_write(struct object_store *store, enum kho_operation operation,
                        const struct kho_item *item, struct kho_result *ret_result);

/* Returns the request for a page of the feed that object_feed_round() reads. The address `owner`
 * identifies the feed until it is closed. */
struct kho_request object_feed_request(const struct object_store *store, const void *owner);
/* Reads a feed from `cursor` to the end of a round, and advances the cursor. It passes each change
 * to `visit`, without its value. Of objects, it skips the values that are too long for a head. If
 * `visit` does not return 0, the function stops and returns its result. */
int object_feed_round(struct object_store *store, struct kho_feed_cursor *cursor,
                      int (*visit)(const struct kho_result *change, void *arg), void *arg);

/* Returns the time of a version in milliseconds since 1970, by the nodes' clocks. */
static inline uint64_t object_version_ms(struct kho_version version)
{
    return version.counter >> 20;
}

#endif
