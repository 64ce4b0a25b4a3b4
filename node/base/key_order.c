/* key_order.c: see key_order.h.
 *
 * An order is in one hash chain, by which a write finds it, and in one of two lists: `idle` from
 * the longest unused, or `active`. Memory is freed one key at a time, from an idle order if there
 * is one. Otherwise the active orders take turns to be compared with the one that needs the memory,
 * and the larger one gives way. An order that is too small to shrink is *retired*: it loses its
 * users, leaves its chain, and is freed bit by bit.
 *
 * Failure: an order that cannot record a key or a write is retired, so no order ever lacks a key of
 * its window. */
#include "node/base/key_order.h"

#include "node/base/key_tree.h"

#include <internal/base/quantities.h>
#include <kho/error.h>

enum {
    CHAINS = 1024,
    ORDERS_MAX = 1024,    /* more only while they are active, or wait to be freed */
    WINDOW_KEYS_MIN = 16, /* an order is retired instead of shrinking below this */
    FREE_STEPS = 256,     /* the most keys that one call frees in passing */
    NODE_OVERHEAD = 48,   /* the struct, and what malloc() adds on average */
    FINGERPRINT_BYTES = 9
};
static const uint64_t BYTES_MIN = 8u << 20, IDLE_NS = MINUTE_NS, LIFE_NS = 60 * MINUTE_NS;

struct key_order {
    struct queue link;
    struct key_order *next; /* in its chain */
    struct queue users;
    bool retired;
    bool worn_out;          /* it gets no further users */
    uint64_t first_used_ns; /* when its first user left, or UINT64_MAX */
    uint64_t used_ns;       /* when it became idle */
    uint64_t bytes;

    struct key_order_group group; /* its name points to `name` */
    uint8_t name[KHO_KEY_MAX];
    bool by_parts;
    uint32_t part_collection;

    struct key_order_scan scan;
    struct key_tree keys, unread; /* the latter has the big-endian bytes of fingerprints */
    /* By enum key_side: the nearest key that the window has given up on that side, or NULL. */
    struct key_node *bounds[2];
    /* The window keeps the keys that follow `anchor` towards the side `ahead`. */
    struct key_bound anchor;
    enum key_side ahead;
};

struct key_orders {
    struct queue idle, active;
    uint32_t count;
    uint64_t bytes;
    struct key_order *chains[CHAINS];
};

static struct key_order *order_at(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct key_order, link);
}

static struct key_order **chain_of(struct key_orders *orders, uint32_t partition, uint64_t high)
{
    return &orders->chains[((high >> 48) + partition) % CHAINS];
}

/* Returns the side towards which a range is listed. */
static enum key_side ahead_of(const struct key_range *range)
{
    return range->sort == KEY_SORT_DESCENDING ? KEY_LOW : KEY_HIGH;
}

static enum key_side behind_of(enum key_side ahead)
{
    return ahead == KEY_LOW ? KEY_HIGH : KEY_LOW;
}

/* Returns the bound at which the listing of a range begins. */
static const struct key_bound *origin_of(const struct key_range *range)
{
    return ahead_of(range) == KEY_HIGH ? &range->start : &range->end;
}

/* --- Memory ----------------------------------------------------------------------------------- */

/* Returns how much memory the orders may have now. The cache leaves 4/32 of the shard's memory
 * free, and restores that margin when the orders grow. The index may fill all but 2/32. */
static uint64_t bytes_limit(const struct shard_env *env)
{
    uint64_t others = env->memory_bytes - env->key_orders->bytes;
    uint64_t usable = env->memory_max / 32 * 29;
    uint64_t most = kho_max(env->memory_max / 16, BYTES_MIN);
    return kho_max(kho_min(usable - kho_min(others, usable), most), env->memory_max / 256);
}

static void node_free(struct shard_env *env, struct key_order *order, struct key_node *node)
{
    if (node == NULL)
        return;
    size_t size = (size_t)NODE_OVERHEAD + node->len;
    order->bytes -= size;
    env->key_orders->bytes -= size;
    env_refund(env, size);
    free(node);
}

static void order_retire(struct key_orders *orders, struct key_order *order)
{
    if (order->retired)
        return;
    order->retired = true;
    order->used_ns = 0;
    for (struct queue *link; (link = queue_pop(&order->users)) != NULL;)
        KHO_CONTAINER_OF(link, struct key_order_user, link)->order = NULL;

    struct key_order **link = chain_of(orders, order->group.partition, order->group.first_high);
    while (*link != order)
        link = &(*link)->next;
    *link = order->next;
    queue_remove(&order->link);
    queue_push_front(&orders->idle, &order->link);
}

/* Adds a node to one of the order's trees, or retires the order if there is no memory. */
static void node_insert(struct shard_env *env, struct key_order *order, struct key_tree *tree,
                        const uint8_t *bytes, uint16_t len, struct key_fingerprint fingerprint)
{
    size_t size = (size_t)NODE_OVERHEAD + len;
    struct key_node *node = malloc(sizeof *node + len);
    if (node == NULL || !env_charge(env, size)) {
        free(node);
        order_retire(env->key_orders, order);
        return;
    }

    *node = (struct key_node){.fingerprint_high = fingerprint.high,
                              .priority = (uint32_t)kho_random_next(&env->random),
                              .len = len,
                              .fingerprint_low = fingerprint.low};
    memcpy(node->bytes, bytes, len);
    order->bytes += size;
    env->key_orders->bytes += size;
    key_tree_insert(tree, node);
}

/* Retires an order, and frees one of its keys. Returns false if it has freed the order instead. */
static bool order_free_step(struct shard_env *env, struct key_order *order)
{
    struct key_orders *orders = env->key_orders;
    struct key_tree *tree = order->keys.count > 0 ? &order->keys : &order->unread;
    struct key_node *node = key_tree_edge(tree, KEY_LOW);
    order_retire(orders, order);
    if (node != NULL) {
        key_tree_remove(tree, node);
        node_free(env, order, node);
        return true;
    }

    node_free(env, order, order->bounds[KEY_LOW]);
    node_free(env, order, order->bounds[KEY_HIGH]);
    queue_remove(&order->link);
    orders->count--;
    orders->bytes -= sizeof *order;
    env_release(env, order, sizeof *order);
    return false;
}

static bool can_narrow(const struct key_order *order)
{
    return !order->retired && order->keys.count > WINDOW_KEYS_MIN;
}

/* Gives up a key that the listing has passed, or else the key that it would reach last. */
static void order_narrow(struct shard_env *env, struct key_order *order)
{
    const struct key_bound *anchor = &order->anchor;
    enum key_side side = behind_of(order->ahead);
    struct key_node *node = key_tree_edge(&order->keys, side);
    bool is_low = key_bytes_compare(node->bytes, node->len, anchor->bytes, anchor->len) < 0;
    if (anchor->len == 0 || is_low != (side == KEY_LOW)) {
        side = order->ahead;
        node = key_tree_edge(&order->keys, side);
    }

    key_tree_remove(&order->keys, node);
    node_free(env, order, order->bounds[side]);
    order->bounds[side] = node;
}

/* Frees about one key. `own` needs the memory and is not retired; it may be NULL. Returns false if
 * nothing can be freed. */
static bool orders_free_step(struct shard_env *env, struct key_order *own)
{
    struct key_orders *orders = env->key_orders;
    struct key_order *victim = NULL;
    if (!queue_empty(&orders->idle)) {
        victim = order_at(orders->idle.next);
    } else if (!queue_empty(&orders->active)) {
        for (unsigned turn = 0; turn < 2 && (victim == NULL || victim == own); turn++) {
            victim = order_at(queue_pop(&orders->active));
            queue_push(&orders->active, &victim->link);
        }
        if (own != NULL && can_narrow(own) && own->bytes >= victim->bytes)
            victim = own;
    }

    if (victim == NULL || (victim == own && !can_narrow(own)))
        return false;
    if (can_narrow(victim))
        order_narrow(env, victim);
    else
        (void)order_free_step(env, victim);
    return true;
}

/* Makes room for `size` more bytes. If the orders are far above their limit, it is enough that they
 * do not grow. Returns false if there is no room. */
static bool make_room(struct shard_env *env, struct key_order *own, size_t size)
{
    struct key_orders *orders = env->key_orders;
    const uint64_t limit = kho_max(bytes_limit(env), orders->bytes - kho_min(orders->bytes, size));
    for (unsigned steps = 0; orders->bytes + size > limit; steps++)
        if (steps == FREE_STEPS || !orders_free_step(env, own))
            return false;
    return true;
}

/* --- Users ------------------------------------------------------------------------------------ */

/* Returns true if the window has not given up a key at the start of the range. */
static bool has_origin(const struct key_order *order, const struct key_range *range)
{
    const struct key_node *behind = order->bounds[behind_of(ahead_of(range))];
    return behind == NULL || key_range_place(range, behind->bytes, behind->len) == KEY_BEFORE;
}

static bool order_serves(const struct key_order *order, const struct key_order_group *group,
                         const struct key_range *range)
{
    const struct key_order_group *own = &order->group;
    const struct key_node *ahead = order->bounds[ahead_of(range)];
    if (order->worn_out)
        return false;
    return own->collection == group->collection && own->heads_only == group->heads_only &&
           kho_bytes_equal(own->name, own->name_len, group->name, group->name_len) &&
           order->by_parts == (range->sort == KEY_SORT_PARTS) &&
           order->part_collection == range->part_collection && has_origin(order, range) &&
           (ahead == NULL || key_range_place(range, ahead->bytes, ahead->len) != KEY_BEFORE);
}

static int order_create(struct shard_env *env, const struct key_order_group *group,
                        const struct key_range *range, struct key_order **ret_order)
{
    struct key_orders *orders = env->key_orders;
    for (unsigned steps = 0;
         steps < FREE_STEPS && orders->count >= ORDERS_MAX && !queue_empty(&orders->idle); steps++)
        (void)order_free_step(env, order_at(orders->idle.next));

    if (!make_room(env, NULL, sizeof **ret_order))
        return KHO_EBUSY;
    struct key_order *order = env_allocate(env, sizeof *order, 0);
    if (order == NULL)
        return -ENOMEM;

    struct key_order **chain = chain_of(orders, group->partition, group->first_high);
    *order = (struct key_order){.next = *chain,
                                .first_used_ns = UINT64_MAX,
                                .group = *group,
                                .by_parts = range->sort == KEY_SORT_PARTS,
                                .part_collection = range->part_collection,
                                .scan = {.next = {.high = group->first_high}}};
    order->group.name = memcpy(order->name, group->name, group->name_len);
    queue_init(&order->link);
    queue_init(&order->users);
    orders->count++;
    orders->bytes += sizeof *order;
    *ret_order = *chain = order;
    return 0;
}

int key_order_acquire(struct shard_env *env, const struct key_order_group *group,
                      const struct key_range *range, bool fresh, struct key_order_user *user)
{
    KHO_ASSERT(user->order == NULL && group->name_len <= KHO_KEY_MAX);
    if (env->key_orders == NULL) {
        if ((env->key_orders = env_allocate(env, sizeof *env->key_orders, 0)) == NULL)
            return -ENOMEM;
        *env->key_orders = (struct key_orders){};
        queue_init(&env->key_orders->idle);
        queue_init(&env->key_orders->active);
    }

    struct key_orders *orders = env->key_orders;
    struct key_order *order = fresh ? NULL : *chain_of(orders, group->partition, group->first_high);
    while (order != NULL && !order_serves(order, group, range))
        order = order->next;
    int status = order == NULL ? order_create(env, group, range, &order) : 0;
    if (status != 0)
        return status;

    /* Only the first user sets the anchor, so that it always reaches its own page. */
    if (queue_empty(&order->users)) {
        key_bound_set(&order->anchor, origin_of(range)->bytes, origin_of(range)->len);
        order->ahead = ahead_of(range);
        queue_remove(&order->link);
        queue_push(&orders->active, &order->link);
    }
    queue_init(&user->link);
    queue_push(&order->users, &user->link);
    user->order = order;
    return 0;
}

void key_order_release(struct shard_env *env, struct key_order_user *user, uint32_t listed,
                       uint64_t mono_ns)
{
    struct key_order *order = user->order;
    if (order == NULL)
        return;
    queue_remove(&user->link);
    user->order = NULL;

    /* A purged key leaves an order only if a page reaches it, and it may have been erased. */
    order->first_used_ns = kho_min(order->first_used_ns, mono_ns);
    order->worn_out = mono_ns - order->first_used_ns >= LIFE_NS;
    if (!queue_empty(&order->users))
        return;

    queue_remove(&order->link);
    queue_push(&env->key_orders->idle, &order->link);
    order->used_ns = mono_ns;

    bool is_useless = order->scan.complete && order->keys.count + order->unread.count <= listed;
    while (is_useless && order_free_step(env, order))
        ;
}

/* --- Keys ------------------------------------------------------------------------------------- */

static void fingerprint_encode(struct key_fingerprint fingerprint, uint8_t to[FINGERPRINT_BYTES])
{
    kho_store64(to, __builtin_bswap64(fingerprint.high));
    to[8] = fingerprint.low;
}

static struct key_fingerprint fingerprint_of(const struct key_node *node)
{
    return (struct key_fingerprint){.high = node->fingerprint_high, .low = node->fingerprint_low};
}

struct key_order_scan *key_order_scan(struct key_order *order)
{
    return &order->scan;
}

bool key_order_next_unread(const struct key_order *order, struct key_fingerprint from,
                           struct key_fingerprint *ret_fingerprint)
{
    uint8_t bytes[FINGERPRINT_BYTES];
    fingerprint_encode(from, bytes);
    const struct key_node *node = key_tree_nearest(&order->unread, bytes, sizeof bytes, KEY_HIGH);
    if (node != NULL)
        *ret_fingerprint = fingerprint_of(node);
    return node != NULL;
}

void key_order_set_unread(struct shard_env *env, struct key_order *order,
                          struct key_fingerprint fingerprint, bool unread)
{
    uint8_t bytes[FINGERPRINT_BYTES];
    fingerprint_encode(fingerprint, bytes);
    struct key_node *node = key_tree_find(&order->unread, bytes, sizeof bytes);
    if (node != NULL && !unread) {
        key_tree_remove(&order->unread, node);
        node_free(env, order, node);
    }
    if (node != NULL || !unread)
        return;

    /* A write frees nothing, so that it stays cheap. It may exceed the limit by an eighth. */
    if (env->key_orders->bytes > bytes_limit(env) / 8 * 9)
        order_retire(env->key_orders, order);
    else
        node_insert(env, order, &order->unread, bytes, sizeof bytes, fingerprint);
}

static bool window_has(const struct key_order *order, const struct key_bound *key)
{
    const struct key_node *low = order->bounds[KEY_LOW], *high = order->bounds[KEY_HIGH];
    return (low == NULL || key_bytes_compare(key->bytes, key->len, low->bytes, low->len) > 0) &&
           (high == NULL || key_bytes_compare(key->bytes, key->len, high->bytes, high->len) < 0);
}

void key_order_add(struct shard_env *env, struct key_order *order, const struct key_bound *key,
                   struct key_fingerprint fingerprint)
{
    if (!window_has(order, key) || key_tree_find(&order->keys, key->bytes, key->len) != NULL)
        return;

    /* Making room may narrow this window too. */
    if (!make_room(env, order, (size_t)NODE_OVERHEAD + key->len))
        order_retire(env->key_orders, order);
    else if (window_has(order, key))
        node_insert(env, order, &order->keys, key->bytes, key->len, fingerprint);
}

void key_order_remove(struct shard_env *env, struct key_order *order, const struct key_bound *key)
{
    struct key_node *node = key_tree_find(&order->keys, key->bytes, key->len);
    KHO_ASSERT(node != NULL);
    key_tree_remove(&order->keys, node);
    node_free(env, order, node);
}

enum key_order_result key_order_first(const struct key_order *order, const struct key_range *range,
                                      struct key_bound *ret_key,
                                      struct key_fingerprint *ret_fingerprint)
{
    const enum key_side ahead = ahead_of(range);
    const struct key_bound *origin = origin_of(range);
    KHO_ASSERT(order->scan.complete);
    if (!has_origin(order, range))
        return KEY_ORDER_UNKNOWN;

    const struct key_node *node =
        origin->len == 0 ? key_tree_edge(&order->keys, behind_of(ahead))
                         : key_tree_nearest(&order->keys, origin->bytes, origin->len, ahead);
    const struct key_node *next = node != NULL ? node : order->bounds[ahead];
    if (next == NULL || key_range_place(range, next->bytes, next->len) == KEY_BEHIND)
        return KEY_ORDER_END;
    if (node == NULL)
        return KEY_ORDER_UNKNOWN;

    key_bound_set(ret_key, node->bytes, node->len);
    *ret_fingerprint = fingerprint_of(node);
    return KEY_ORDER_FOUND;
}

/* --- All orders of a shard -------------------------------------------------------------------- */

void key_orders_note_write(struct shard_env *env, uint32_t collection, uint32_t partition,
                           struct key_fingerprint fingerprint)
{
    if (env->key_orders == NULL)
        return;

    struct key_order *next = *chain_of(env->key_orders, partition, fingerprint.high);
    while (next != NULL) {
        struct key_order *order = next;
        next = order->next;
        if (order->group.collection == collection && order->group.partition == partition &&
            order->group.first_high == (fingerprint.high & KHO_GROUP_MASK))
            key_order_set_unread(env, order, fingerprint, true);
    }
}

uint64_t key_orders_bytes(const struct shard_env *env)
{
    return env->key_orders != NULL ? env->key_orders->bytes : 0;
}

bool key_orders_shrink(struct shard_env *env)
{
    return env->key_orders != NULL && env->key_orders->bytes > bytes_limit(env) &&
           orders_free_step(env, NULL);
}

uint64_t key_orders_deadline(const struct shard_env *env, uint64_t mono_ns)
{
    if (env->key_orders == NULL || queue_empty(&env->key_orders->idle))
        return UINT64_MAX;
    const struct key_order *oldest = order_at(env->key_orders->idle.next);
    return oldest->retired ? mono_ns : kho_max(oldest->used_ns + IDLE_NS, mono_ns);
}

void key_orders_expire(struct shard_env *env, uint64_t mono_ns)
{
    for (unsigned steps = 0; steps < FREE_STEPS && key_orders_deadline(env, mono_ns) == mono_ns;
         steps++)
        (void)order_free_step(env, order_at(env->key_orders->idle.next));
}

void key_orders_destroy(struct shard_env *env)
{
    struct key_orders *orders = env->key_orders;
    if (orders == NULL)
        return;

    queue_append_all(&orders->idle, &orders->active);
    QUEUE_FOREACH (link, &orders->idle)
        queue_init(&order_at(link)->users);
    while (!queue_empty(&orders->idle))
        (void)order_free_step(env, order_at(orders->idle.next));
    env_release(env, orders, sizeof *orders);
    env->key_orders = NULL;
}
