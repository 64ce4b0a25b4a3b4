/* access.h: checks whether a caller may access a collection, and whether a key belongs to this
 * shard. */
#ifndef KHO_NODE_RPC_ACCESS_H
#define KHO_NODE_RPC_ACCESS_H

#include "node/rpc/context.h"

/* The kind of access that access_allowed() checks. */
enum access_kind {
    ACCESS_READ,
    ACCESS_WRITE,
    ACCESS_LIST,
    ACCESS_COPY, /* storing an existing version without an attestation (R11) */
    ACCESS_ADMIN
};

/* Returns true if the cluster enforces its grants and the client is not an admin. */
bool access_restricted(const struct conn *conn);

/* Returns true if the client may access `collection` (KHO_ALL for requests that concern no single
 * collection). Handlers call this before they reveal or change anything, so it is the only place
 * for authorisation. It currently allows everything; checks of the client's certificate belong
 * here. */
bool access_allowed(const struct conn *conn, uint32_t collection, enum access_kind kind);

/* Caches one collection's settings, so that consecutive entries of a frame need only one lookup in
 * the map. Zero it before the first use. */
struct access_policy {
    uint32_t collection; /* 0 if nothing is cached */
    uint32_t replicas;
    bool cas;
    struct key_scheme keys;
};
/* Checks the access and loads the collection's settings into `policy`. Returns 0, KHO_ENOCOLLECTION
 * or KHO_EDENIED. */
int access_policy(const struct conn *conn, struct access_policy *policy, uint32_t collection,
                  enum access_kind kind);
/* Like access_policy(), for writing a record. It returns KHO_EMALFORMED if a record of a cas
 * collection has no lineage, or if any other record has one. */
static inline int access_policy_write(const struct conn *conn, struct access_policy *policy,
                                      const struct record *record, enum access_kind kind)
{
    int status = access_policy(conn, policy, record->collection, kind);
    return status == 0 && policy->cas != (lineage_size(record->flags) > 0) ? KHO_EMALFORMED
                                                                           : status;
}
bool access_is_replica(const struct server *server, uint32_t partition, uint32_t replicas);

#endif
