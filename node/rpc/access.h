/* access.h: decides who may connect and who may send which request (R12), and whether a key belongs
 * to this shard.
 *
 * The dispatcher checks every frame with access_check_request(). A frame of keys may mix
 * collections, so each of its entries is checked by access_policy(), without which a handler cannot
 * locate the key. */
#ifndef KHO_NODE_RPC_ACCESS_H
#define KHO_NODE_RPC_ACCESS_H

#include "node/rpc/context.h"

#include <internal/base/mutation.h>

/* What a request does. access.c has the roles and the rights that allow each kind. */
enum access_kind {
    ACCESS_ADMIN = 0, /* the default; only an admin is allowed */
    ACCESS_CONNECT,   /* what every client needs, such as getting the map */
    ACCESS_OBSERVE,   /* getting statistics */
    ACCESS_REPORT,    /* telling the node the cluster's time and epoch */
    ACCESS_AUDIT,     /* reading the audit log, which not even an admin may do */
    ACCESS_DIGEST,
    ACCESS_HEADER, /* getting a key's version, or its header without the content hash */
    ACCESS_READ,
    ACCESS_LIST,
    ACCESS_WRITE,
    ACCESS_DELETE,   /* writing a tombstone, or asking for the promise that precedes any write */
    ACCESS_COPY,     /* storing an existing version without an attestation (R11) */
    ACCESS_GROUP,    /* listing the keys of one group */
    ACCESS_ERASE,    /* asking for an erasure boundary (R14) */
    ACCESS_PROGRESS, /* asking for the progress of an erasure */
    ACCESS_KINDS
};

/* --- Connections ------------------------------------------------------------------------------ */

/* Returns true if the node has a certificate. Access checks are then on, whatever its map says. */
static inline bool access_secured(const struct server *server)
{
    return server->options->crypto != NULL;
}
/* Returns true if the node is secured and the client is not an admin. */
bool access_restricted(const struct conn *conn);
/* Returns 0 if the peer may be connected now. Otherwise it returns KHO_EPLAINTEXT, KHO_ECERTNAME,
 * KHO_ECERTEXPIRED or KHO_ECERTREVOKED. */
int access_check_peer(const struct server *server, const struct principal *peer);
/* Returns true if a client of this release_number() knows nothing of locks. */
static inline bool access_predates_locks(uint32_t release)
{
    return release_series(release) < 0x0007;
}
/* Returns KHO_EFEATURE if such a client must not connect, and otherwise 0. While a collection is
 * locked, that applies to an admin, and to any client that could commit a map in etcd (R20). */
int access_check_release(const struct server *server, const struct principal *peer,
                         uint32_t release);
/* Counts and logs that a connection was refused or closed with a status of access_check_peer(). */
void access_peer_refused(struct server *server, struct account *account, int status);
/* Does the same for a client whose release_number() is too old, and logs both releases. */
void access_release_refused(struct server *server, struct account *account, uint32_t release);
/* Closes the connection if its certificate has expired. */
void access_close_expired(struct conn *conn);
/* Does the same for all connections. It visits them only if a certificate may have expired. */
void access_close_all_expired(struct server *server);
/* If the map has changed since the last call, this applies its limits, and closes the connections
 * that it no longer allows. Call it before any work is done for a client. */
void access_apply_map(struct server *server);

/* --- Requests --------------------------------------------------------------------------------- */

/* Checks a request against the table of request types. Returns 0 or KHO_EDENIED. */
int access_check_request(struct conn *conn, const struct wire_header *header, const uint8_t *body,
                         uint32_t len);
/* Returns the one collection to which the whole request applies, or KHO_ALL if there is none. */
uint32_t access_request_collection(const struct server *server, uint8_t type, const uint8_t *body,
                                   uint32_t len);
/* Counts and logs a denial for a client that sent a map which fails the signature rules (R10). */
void access_map_refused(struct conn *conn, uint64_t epoch, const char *reason);
/* Returns false if the client may no longer continue a running LIST, CHANGES, DIGEST or STREAM. */
bool access_coroutine_may_continue(struct conn *conn, uint8_t type, uint32_t collection);
/* Returns true if the shard allows the client access `kind` to `collection`, which is KHO_ALL for
 * the whole cluster. It counts and logs nothing. */
bool access_permits(struct conn *conn, uint32_t collection, enum access_kind kind);
/* Like access_permits(), but it also records a denial, at most once per frame. */
bool access_allowed(struct conn *conn, uint32_t collection, enum access_kind kind);
/* Repeats the access check of a running request, because its grant may have ended since. It records
 * a denial if it returns false. */
bool access_still_allowed(struct conn *conn, uint32_t collection, enum access_kind kind);

/* Caches one collection's settings, so that consecutive entries of a frame need only one lookup in
 * the map. Zero it before the first use. */
struct access_policy {
    uint32_t collection; /* 0 if nothing is cached */
    uint32_t allowed;    /* bit i is set if the access_kind i has been checked and is allowed */
    uint32_t replicas;
    bool audited;  /* its keys must be passed to auditing_key() */
    bool fenced;   /* the collection is out of service because of a failover (R12.6) */
    bool mirrored; /* the collection is a mirror's copy (R14.13) */
    bool sealed;   /* the collection is a sealed legal hold (R14.7) */
    bool ledger;   /* the collection is a ledger of erasures (R14.11) */
    bool objects;  /* the collection has objects */
    bool reports;  /* a write must pass access_check_report() */
    bool for_hold; /* adding a legal hold writes to the collection */
    uint64_t quota_bytes;
    struct lock lock;
    struct key_scheme keys;
};
/* Loads the collection's settings for a request that access_check_request() has checked in full.
 * Returns 0 or KHO_ENOCOLLECTION. */
int access_policy_load(const struct server *server, struct access_policy *policy,
                       uint32_t collection);
/* The part of access_policy() that runs if the result is not cached. */
int access_policy_check(struct conn *conn, struct access_policy *policy, uint32_t collection,
                        enum access_kind kind);
/* Checks the access and loads the collection's settings into `policy`. Returns 0, KHO_ENOCOLLECTION
 * or KHO_EDENIED, or KHO_EAUDIT if the access could not be written to the audit log. */
static inline int access_policy(struct conn *conn, struct access_policy *policy,
                                uint32_t collection, enum access_kind kind)
{
    if (policy->collection == collection && (policy->allowed >> kind & 1) != 0)
        return 0;
    return access_policy_check(conn, policy, collection, kind);
}
/* Returns KHO_EDENIED unless the client may change this key of kho.health or kho.mirror. */
int access_check_report(struct conn *conn, const struct record *record);
/* Like access_policy(), for writing a record. An attested write changes nothing (R11). */
static inline int access_policy_write(struct conn *conn, struct access_policy *policy,
                                      const struct record *record, enum access_kind kind)
{
    if (kind == ACCESS_WRITE && (record_is_tombstone(record) || KHO_MUTATION(erase_puts)))
        kind = ACCESS_DELETE;
    int status = access_policy(conn, policy, record->collection, kind);
    return status == 0 && policy->reports && kind != ACCESS_READ ? access_check_report(conn, record)
                                                                 : status;
}
bool access_is_replica(const struct server *server, uint32_t partition, uint32_t replicas);

#endif
