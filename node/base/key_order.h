/* key_order.h: the sorted keys of the groups whose ranges a shard has recently listed.
 *
 * The index has no keys, so the first page of a range reads every record of its group. A *key
 * order* keeps those keys with their fingerprints, so that each further page reads only its own
 * records. It is only a guide to the index: the page takes versions and states from the store.
 *
 * - The requests that use an order fill it together. None waits for another, and the work of a
 *   request that is stopped is kept.
 * - The store reports each write. Its fingerprint is *unread* until a request has read its key.
 * - The orders share a sixteenth of the shard's memory, or 8 MiB if that is more. They give all but
 *   1/256 of the shard's memory up for the index. A key takes 48 bytes plus its length.
 * - If that is too little, an order keeps a *window*: all keys between two bounds, around the start
 *   of the latest page. The group is then read once per window.
 * - A request pins nothing. Its order may shrink or be taken away in any call of this module.
 * - An order is freed once it has been unused for a minute. After an hour, it gets no further
 *   users, so that the keys of purged records do not stay in memory.
 *
 * No call takes more than logarithmic time per key that it adds or frees, and it frees few. */
#ifndef KHO_NODE_BASE_KEY_ORDER_H
#define KHO_NODE_BASE_KEY_ORDER_H

#include "node/base/env.h"

#include <internal/proto/key_range.h>

struct key_order;

/* A request's hold on an order. It must stay at its address while `order` is not NULL. */
struct key_order_user {
    struct queue link;
    struct key_order *order; /* NULL if it has none, or if that was taken away */
};

/* Identifies the keys of an order, together with the kind of sort key. */
struct key_order_group {
    uint32_t collection, partition;
    uint64_t first_high; /* the lowest fingerprint.high in the group */
    bool heads_only;     /* see `brief` in wire.h */
    const uint8_t *name; /* the placement key, which is copied */
    uint32_t name_len;
};

/* How far the group's index entries have been read. The users advance it. */
struct key_order_scan {
    struct key_fingerprint next; /* all entries below this have been passed to key_order_add() */
    bool complete;
};

/* Gives the user an order of the group that can have the start of the range. If `fresh` is set, it
 * is a new one. Returns 0, KHO_EBUSY if the orders have no room, or -ENOMEM. */
int key_order_acquire(struct shard_env *env, const struct key_order_group *group,
                      const struct key_range *range, bool fresh, struct key_order_user *user);
/* Ends the hold, if the user has one. The order is freed if it has at most the `listed` keys that
 * the user has returned, because a listing of them all would gain nothing from it. */
void key_order_release(struct shard_env *env, struct key_order_user *user, uint32_t listed,
                       uint64_t mono_ns);

struct key_order_scan *key_order_scan(struct key_order *order);
/* Finds the first unread fingerprint at or after `from`. Returns false if there is none. */
bool key_order_next_unread(const struct key_order *order, struct key_fingerprint from,
                           struct key_fingerprint *ret_fingerprint);
/* Makes a fingerprint unread, or ends that. If there is no memory, the order is taken away. */
void key_order_set_unread(struct shard_env *env, struct key_order *order,
                          struct key_fingerprint fingerprint, bool unread);
/* Adds a sort key, unless it is outside the window. If there is no memory, the order is taken
 * away. */
void key_order_add(struct shard_env *env, struct key_order *order, const struct key_bound *key,
                   struct key_fingerprint fingerprint);
/* Removes a sort key that the order has, because the index no longer has its entry. */
void key_order_remove(struct shard_env *env, struct key_order *order, const struct key_bound *key);

enum key_order_result {
    KEY_ORDER_FOUND,
    KEY_ORDER_END,    /* the range has no key */
    KEY_ORDER_UNKNOWN /* the first key of the range may be outside the window */
};
/* Finds the first sort key of a range. The order's scan must be complete. */
enum key_order_result key_order_first(const struct key_order *order, const struct key_range *range,
                                      struct key_bound *ret_key,
                                      struct key_fingerprint *ret_fingerprint);

/* --- All orders of a shard -------------------------------------------------------------------- */

/* Reports that the index has a new entry or version for this fingerprint. */
void key_orders_note_write(struct shard_env *env, uint32_t collection, uint32_t partition,
                           struct key_fingerprint fingerprint);
uint64_t key_orders_bytes(const struct shard_env *env);
/* Frees some memory for the index. Returns false if the orders keep what they have. */
bool key_orders_shrink(struct shard_env *env);
/* Returns the time from `mono_ns` on at which key_orders_expire() has work, or UINT64_MAX. */
uint64_t key_orders_deadline(const struct shard_env *env, uint64_t mono_ns);
/* Frees some keys of the orders that have been unused for too long. */
void key_orders_expire(struct shard_env *env, uint64_t mono_ns);
/* Frees all orders, without touching their users. */
void key_orders_destroy(struct shard_env *env);

#endif
