/* access.h: checks whether a caller may access a collection, and whether a key belongs to this
 * shard. */
#ifndef KHO_NODE_ACCESS_H
#define KHO_NODE_ACCESS_H

#include "node/rpc/context.h"

/* What a caller wants to do, for serve_allowed(). */
enum serve_verb { SERVE_VERB_READ, SERVE_VERB_WRITE, SERVE_VERB_LIST, SERVE_VERB_ADMIN };

/* The single place at which a caller's rights are checked: before anything of `collection` (KHO_ALL
 * for what belongs to none) is told or changed. Today every caller may do everything; a grant's
 * check comes here, from what the connection's certificate says. */
bool serve_allowed(const struct conn *conn, uint32_t collection, enum serve_verb verb);

/* A collection's policy, kept from one entry of a frame to the next. */
struct serve_policy {
    uint32_t collection; /* 0: none looked up yet, or unknown */
    uint32_t replicas;
    uint16_t separator;
};
/* 0, KHO_ENOCOLLECTION or KHO_EDENIED. */
int serve_policy(const struct conn *conn, struct serve_policy *policy, uint32_t collection,
                 enum serve_verb verb);
/* The key's partition, and its hash. */
uint32_t serve_locate(const struct serve *serve, const struct serve_policy *policy,
                      const uint8_t *key, size_t key_len, struct key_hash *ret_hash);
bool serve_is_replica(const struct serve *serve, uint32_t partition, uint32_t replicas);

#endif
