/* raw_conn.h: sends hand-made frames to a node and receives its responses. It lets the simulator
 * query nodes independently of the client core. */
#ifndef KHO_TESTS_SIM_CLUSTER_RAW_CONN_H
#define KHO_TESTS_SIM_CLUSTER_RAW_CONN_H

#include "tests/sim/cluster/cluster.h"

struct raw {
    struct cluster *cluster;
    struct vconn *conn;
    size_t bytes_consumed; /* bytes of the inbox that have been consumed */
    uint64_t requests;
    struct wire_hello_node hello;
};

/* Connects to a shard and exchanges HELLO. `cluster` and `epoch` are the cluster id and epoch that
 * the HELLO states; `cluster` may be NULL. Returns 0 with the node's status in hello.status, or
 * KHO_EUNAVAILABLE if there is no connection. raw_open() connects to the first shard. */
int raw_open_shard(struct raw *raw, struct node *node, uint32_t shard, const struct kho_id *cluster,
                   uint64_t epoch);
int raw_open(struct raw *raw, struct node *node, const struct kho_id *cluster, uint64_t epoch);
/* Does the same with any HELLO, whose protocol versions it fills in. */
int raw_open_with(struct raw *raw, struct node *node, struct wire_hello_client hello);
/* Does that with the certificate `peer`, which must outlive the connection. */
int raw_open_as(struct raw *raw, struct node *node, struct wire_hello_client hello,
                const struct principal *peer);
void raw_close(struct raw *raw);
/* Sends a request with the given header fields and body. */
void raw_send(struct raw *raw, uint8_t type, uint8_t flags, uint16_t count, uint64_t epoch,
              uint64_t map_hash, const void *body, size_t len);
/* Waits for the next frame. Its body is valid until the next call. Returns KHO_EUNAVAILABLE if the
 * connection closes or the wait times out. */
int raw_receive(struct raw *raw, struct wire_header *ret_header, const uint8_t **ret_body);

/* Pushes a committed map to a node. Returns 0 or an error. */
int raw_map_push(struct node *node, const uint8_t *map, size_t len);

/* Sends one request to the shard that owns `partition`, with the epoch and map hash from that
 * shard's HELLO. If the response's body is a single status entry, as for a WRITE, it returns that
 * status. Otherwise it returns the status in the response's header. */
int raw_request(struct node *node, uint32_t partition, uint8_t type, uint8_t flags,
                const void *body, size_t len);

enum { RAW_WRITE_MAX = 256 };
/* Encodes into `to` the body of a WRITE of one key of the collection "records", with the version
 * counter `counter`. If `value` is NULL, the record is a tombstone. With `copy`, the body has the
 * form that KHO_FRAME_COPY requires, as in a repair. The record's origin is its version, and it has
 * no parent. Returns the length, at most RAW_WRITE_MAX. */
size_t raw_write_encode(const char *key, const char *value, uint64_t counter, bool copy,
                        uint8_t *to);
/* Returns the partition of a key of the collection "records". */
uint32_t raw_partition(const struct cluster *cluster, const char *key);
/* raw_write() sends the WRITE that raw_write_encode() builds. raw_purge() sends a PURGE of the
 * tombstones up to `counter` in the key's partition. Both return the same as raw_request(). */
int raw_write(struct node *node, const char *key, const char *value, uint64_t counter, bool copy);
int raw_purge(struct node *node, const char *key, uint64_t counter);
/* Returns an encoded copy of the map with another epoch and, unless `watermark` is 0, another purge
 * watermark. The caller frees it. */
uint8_t *raw_map_forge(const struct map *map, uint64_t epoch, uint64_t watermark);

#endif
