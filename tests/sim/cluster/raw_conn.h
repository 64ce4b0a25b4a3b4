/* raw.h: frames sent to a node by hand, and its answers: what the simulator asks independently of
 * the client's core. */
#ifndef KHO_SIM_RAW_H
#define KHO_SIM_RAW_H

#include "tests/sim/cluster/cluster.h"

struct raw {
    struct cluster *cluster;
    struct vconn *conn;
    size_t read; /* bytes of the inbox that were consumed */
    uint64_t requests;
    struct wire_hello_node hello;
};

/* A connection to a shard that said HELLO: 0 and hello.status; KHO_EUNAVAILABLE: none came about.
 * raw_open: to the first shard. */
int raw_open_shard(struct raw *raw, struct node *node, uint32_t shard, const struct kho_id *cluster,
                   uint64_t epoch);
int raw_open(struct raw *raw, struct node *node, const struct kho_id *cluster, uint64_t epoch);
void raw_close(struct raw *raw);
/* Sends a request with this body; `map_hash` and `epoch` as given. */
void raw_send(struct raw *raw, uint8_t type, uint8_t flags, uint16_t count, uint64_t epoch,
              uint64_t map_hash, const void *body, size_t len);
/* Waits for the next frame: its body is lent until the next call. KHO_EUNAVAILABLE: closed, or
 * nothing came in time. */
int raw_receive(struct raw *raw, struct wire_head *ret_head, const uint8_t **ret_body);

/* Brings a decided map to a node: 0 or the node's refusal. */
int raw_map_push(struct node *node, const uint8_t *map, size_t len);

/* Sends one request to the shard of a partition, under the map that the shard holds. Returns the
 * status of the response, or of its first entry if entries are statuses. */
int raw_request(struct node *node, uint32_t partition, uint8_t type, uint8_t flags,
                const void *body, size_t len);

enum { RAW_WRITE_MAX = 256 };
/* Encodes the body of a WRITE of one key of the collection "records". `value` NULL makes a
 * tombstone. Returns the length, at most RAW_WRITE_MAX. */
size_t raw_write_encode(const char *key, const char *value, uint64_t counter, bool copy,
                        uint8_t *to);
/* Returns the partition of such a key. */
uint32_t raw_partition(const struct cluster *cluster, const char *key);
/* Sends such a WRITE, or a DROP for the key's partition. Both return as raw_request(). */
int raw_write(struct node *node, const char *key, const char *value, uint64_t counter, bool copy);
int raw_drop(struct node *node, const char *key, uint64_t counter);
/* Returns a copy of the map with another epoch and purge watermark. The caller frees it. */
uint8_t *raw_map_forge(const struct map *map, uint64_t epoch, uint64_t floor);

#endif
