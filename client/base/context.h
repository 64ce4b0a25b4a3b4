/* core.h: the inside of a client, shared by the rooms of its core (client, session, route, item,
 * list, compare, repair, admin). Nothing here is known outside of them: the door is client.h.
 *
 * The rooms, each on top of those before it:
 *   session   one connection to one (node, shard): HELLO, backoff, frames, requests under way
 *   route     the map in force, its nodes and their sessions, the seeds
 *   call      what every call has: an id, a timer, its done
 *   item …    the records of put, del, append, get, stat
 *   list …    what stands on whole-frame requests
 *   provider  etcd, where the map is decided there: keeper (one decision), watch, change, move
 *
 * Memory comes from client_allocate() only, which may fail at any time. At submission that is
 * -ENOMEM; later a room gives up what it was about to do (a session breaks and reconnects, a call
 * ends), never asserts. */
#ifndef KHO_CLIENT_CORE_H
#define KHO_CLIENT_CORE_H

#include <errno.h>
#include <proto/map.h>
#include <proto/wire_codec.h>

#include "client/base/call.h"
#include "client/base/call_pool.h"
#include "client/base/etcd_op.h"
#include "client/base/op.h"

#define CLIENT_NEVER UINT64_MAX

/* A value from here on is compressed by itself. Below, two records and more fit in a block, and are
 * smaller together (bundle.h): by a quarter at 2 KiB, by a twentieth here. */
#define CLIENT_COMPRESS_MIN 8000u

/* What is asked of a replica for a record (item.h). */
enum slot_kind { SLOT_PROBE, SLOT_WRITE, SLOT_COPY, SLOT_READ, SLOT_KINDS };

#define CLIENT_MS_NS UINT64_C(1000000)

struct session;
struct remote;
struct item;
struct rpc_hooks;
struct watch;
struct relay;

/* Calls by timer. Most are set in rising order, since most calls have the same deadline: those
 * stand in `run`, earliest first, where coming and going costs nothing. The others are in a binary
 * heap, whose `capacity` is at least the number of calls under way. */
struct call_timers {
    struct queue run; /* of call.timer_link */
    struct call **heap;
    uint32_t count;
    uint32_t capacity;
};

/* Calls by id: id = serial << 32 | slot + 1. */
struct call_table {
    struct call **slots;
    uint32_t *serials;
    uint32_t *free_slots;
    uint32_t free_count;
    uint32_t capacity;
};

/* Puts under way by key, so that those of one key go out one after the other (line.c). */
struct line_table {
    struct item **buckets;
    uint32_t bucket_count; /* a power of two */
    uint32_t count;
};

/* Blocks of KHO_FRAME_MAX for sending and for partly received frames, kept for reuse. */
struct block_pool {
    struct send_block *free_blocks;
    uint32_t free_count;
};

/* A map that some nodes hold already (epoch.c). */
struct newer_map {
    uint8_t *bytes; /* NULL: there is none */
    size_t len;
    uint64_t epoch, hash;
    uint64_t ask_ns;  /* when to ask nodes that weren't heard lately */
    uint64_t wait_ns; /* how long it was until then */
    bool left;        /* it was in force here, too early */
};

struct client {
    struct kho_heap heap;
    const struct rpc_hooks *hooks; /* how client/rpc calls the directories above it */
    struct kho_random random;
    struct kho_id cluster;      /* the one to be a client of; zero: whichever answers first */
    uint32_t writer;            /* of our versions; drawn anew after a write ended in doubt */
    uint64_t stamp_serial;      /* the low bits of their counters */
    bool has_written;           /* some write has reached its write phase */
    uint32_t change_serial;     /* of the maps we proposed */
    struct kho_id lease_holder; /* who we are to those who keep leases; zero: not drawn yet */
    uint32_t default_deadline_ms;
    uint64_t unavailable_after_ns;
    uint64_t hedge_ns; /* the latest moment to hedge; CLIENT_NEVER: never hedge */
    /* How long READ and PROBE take, 99 times of 100, at most replicas: the median over the sessions
     * of what each was heard to take; 0: not known. And what hedging may still cost (hedge.c). */
    uint64_t hedge_after_ns[SLOT_KINDS];
    uint64_t hedge_budget;
    uint64_t inflight_bytes_max;
    uint64_t holdback_bytes_max;
    uint32_t compress_min;
    uint8_t *piece;      /* KHO_PIECE_MAX bytes, for the check of a compressed value */
    struct queue outbox; /* of struct client_op */

    char zone[33]; /* whose replicas are read from first; empty: all take turns */

    /* provider: who decides where the map says that etcd does. */
    bool has_provider;
    struct queue provider_outbox; /* of struct provider_op, by link */
    struct queue provided;        /* all that haven't ended, by live */
    struct watch *watch;          /* watch.c; NULL without a provider */

    /* route: the map and who can be reached. `map.bytes` is NULL before the first one. */
    struct map map;
    uint8_t *map_bytes;
    struct newer_map newer;
    uint32_t newest_wanted;  /* by so many calls under way */
    struct remote **remotes; /* by node index of the map */
    uint32_t remote_count;
    char *seed_list;       /* a copy of options.cluster */
    struct remote **seeds; /* NULL while they are not being asked */
    uint32_t seed_count;
    struct remote *visits;
    struct relocation *relocations; /* nodes that were found at other addresses (relocation.h) */
    struct queue sessions;          /* of struct session, all, in the order they were made */
    struct session **conns;         /* by connection handle */
    uint32_t conn_capacity;
    uint32_t serial;   /* rotates readers, */
    uint32_t run_left; /* after so many reads more */
    int map_error;     /* why there is no map yet: the last cause */
    /* Of the map in force, if it is to be brought to the nodes still (watch.c); else of none. */
    uint64_t owed_epoch;
    struct relay *relay; /* relay.c; NULL until a node is seen to be behind */
    bool relays;         /* the client has made a call that does more than observe (relay.h) */

    /* A round of asking for a newer map, since a call names a collection that ours doesn't have. */
    uint32_t refreshing; /* answers awaited */
    uint64_t refresh_ns; /* when it began */
    bool refresh_waited; /* calls wait for it */

    /* calls */
    struct queue calls; /* under way, in order of submission */
    struct queue ended; /* in this step: at its end their dones go behind those that wait */
    struct queue told;  /* their dones wait for client_next_done */
    struct call *lent;  /* handed out by the last client_next_done */
    struct call_timers timers;
    struct call_table table;
    uint32_t call_serial;
    struct queue ready; /* items whose turn came within this step */
    struct queue scans; /* that are open (scan.c) */

    /* records */
    struct line_table lines;
    struct block_pool blocks;
    struct spares spares;
    uint64_t inflight_bytes;
    uint64_t held_bytes;    /* of ended calls with laggards */
    struct queue held;      /* those calls, oldest first */
    uint64_t given_up;      /* writes that never reached all R, */
    uint64_t given_up_told; /* and how many of them a flush has told */
    uint64_t write_serial;  /* of the last call that writes */
    uint64_t unsettled;     /* calls that write and haven't settled */
    struct queue flushes;   /* of struct flush, in order */
    bool flush_due;         /* what one of them waited for is settled: it ends with the step */

    /* room and close: their dones need no memory */
    struct call room;
    struct call closing_call;
    bool room_wanted;
    uint64_t refused_bytes; /* of the smallest call for which there was no room */
    bool closing;
    bool drained; /* sessions are being closed */
    bool closed;
};

/* The only source of memory. NULL when it is out. */
static inline void *client_allocate(struct client *client, size_t size)
{
    if (client->heap.allocate == NULL)
        return malloc(size > 0 ? size : 1);
    return client->heap.allocate(size, client->heap.arg);
}
static inline void *client_allocate_zeroed(struct client *client, size_t size)
{
    size = kho_max(size, 1);
    void *memory = client_allocate(client, size);
    if (memory != NULL)
        memset(memory, 0, size);
    return memory;
}
/* Takes NULL. */
static inline void client_release(struct client *client, void *memory)
{
    if (client->heap.release == NULL)
        free(memory);
    else if (memory != NULL)
        client->heap.release(memory, client->heap.arg);
}

static inline bool client_has_map(const struct client *client)
{
    return client->map.bytes != NULL;
}

#endif
