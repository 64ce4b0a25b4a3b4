/* store_rig.h: drives a store on an in-memory disk step by step, for unit tests. */
#ifndef KHO_TESTS_LIB_NODE_STORE_RIG_H
#define KHO_TESTS_LIB_NODE_STORE_RIG_H

#include "node/store/store.h"
#include "tests/lib/node/memory_disk.h"

enum { RIG_PARTITIONS = 16, RIG_OPS = 256, RIG_SEED = 77, RIG_CAS = 3 };
enum { RIG_COLLECTIONS_MANY = 100 };

struct rig {
    struct memory_disk disk;
    struct shard_options options;
    struct shard_env env;
    struct store *store;
    struct kho_now now;
    bool reversed;     /* Complete the operations of a step in reverse order. */
    bool hold_commits; /* Delay durable writes until rig_release(). */
    /* Delay the disk reads that store_read() starts until rig_release(). */
    bool hold_fetches;
    /* If not NULL, delay the operations for which this returns true until rig_release(). */
    bool (*holds)(const struct op *op);
    bool packed; /* Compress values if that saves an eighth, as a client does. */
    struct op *held[RIG_OPS];
    uint32_t held_count;
    /* Simulate a crash: stop executing operations once the disk has executed this many. */
    uint64_t crash_at;
    bool crashed;
    uint64_t watermark; /* Purge watermark of the maps built from now on (R7). */
    /* If not 0, those maps say that the node has been a replica of the odd-numbered partitions
     * since this epoch. */
    uint32_t odd_since;
    bool one_collection; /* If set, those maps contain only the first collection. */
    bool zstd;           /* If set, the first collection of those maps is compressed with zstd. */
    /* If set, those maps also contain collections like the first one, with the ids after RIG_CAS up
     * to RIG_COLLECTIONS_MANY. */
    bool many_collections;
    /* If set, those maps also contain the collection RIG_CAS. */
    bool third_collection;
    uint64_t datasets[2];   /* of the first two collections in those maps; 0 means the default */
    const char *first_name; /* if not NULL, the name of their first collection */
    struct version parent;  /* of each record, whose origin is its version */
    uint8_t map[16384];
    size_t map_bytes;
    char last_event[320]; /* The last warning or error message. */
};

void rig_init(struct rig *rig);
/* Gives the options a master key and a fake cipher, which all rigs share. */
void rig_encrypt(struct rig *rig);
void rig_fini(struct rig *rig);
/* Creates a store from the contents of the disk, and starts it. */
void rig_start(struct rig *rig);
/* Runs event-loop steps until only delayed operations are in flight. */
void rig_run(struct rig *rig);
/* Advances time by `ms`, then calls rig_run(). */
void rig_pass(struct rig *rig, uint64_t ms);
/* Completes the delayed operations, in reverse order if `reversed` is set. */
void rig_release(struct rig *rig);
void rig_stop(struct rig *rig);
/* Simulates a power failure: destroys the store, discards volatile data, and starts again. */
void rig_crash(struct rig *rig);
/* Simulates a process crash: destroys the store and starts again. The disk loses nothing. */
void rig_kill(struct rig *rig);
/* Builds a map that contains only this node. The node was last readmitted in epoch `readmitted` (0
 * for never), and has been a replica of every partition since epoch `since`. */
void rig_map_build(struct rig *rig, uint64_t epoch, uint64_t readmitted, uint32_t since);
/* Installs the map that was built last, waits for completion, and returns the status. */
int rig_map_set(struct rig *rig);
/* Starts the store in a new directory and installs the map of epoch 1. */
void rig_ready(struct rig *rig);
uint64_t rig_stat(const struct rig *rig, enum wire_stat stat);

struct rig_key {
    uint32_t collection, partition;
    struct key_hash hash;
    uint8_t key[64];
    uint16_t key_len;
};
struct rig_key rig_key(uint32_t collection, uint32_t number);
/* Sets the hash and the partition of a key. */
void rig_key_locate(struct rig_key *key);
/* Returns a value of `len` bytes generated from `seed`. The caller frees it. */
uint8_t *rig_value(uint64_t seed, uint32_t len);
/* Writes rig_value(seed, len), or a tombstone if `len` is RIG_TOMBSTONE, with the version counter
 * `counter`. `copy` marks it as a repair copy rather than a new write. Returns the
 * store's status. `ret_sequence` may be NULL, or receives the sequence number of the record's
 * commit. */
int rig_put(struct rig *rig, const struct rig_key *key, uint64_t counter, uint64_t seed,
            uint32_t len, bool copy, uint64_t *ret_sequence);
/* Reads a record and compares it with rig_value(seed, len). Returns 0 if they match, 1 if the
 * state, version or bytes differ, KHO_ENOTFOUND if the key is absent, or the error of the read. */
int rig_check(struct rig *rig, const struct rig_key *key, uint64_t counter, uint64_t seed,
              uint32_t len);
/* Looks a key up in the index, as a version query does, and returns its state (enum wire_state).
 * `ret_version` may be NULL. */
uint8_t rig_probe(struct rig *rig, const struct rig_key *key, struct version *ret_version);
/* Returns the entry of a PREPARE for the ballot with which rig_put() writes at this counter. */
struct wire_prepare_request rig_prepare_request(const struct rig_key *key, uint64_t counter);
/* Decides on a promise, without waiting for the promise mark. */
struct wire_prepare_response rig_prepare(struct rig *rig, struct wire_prepare_request request);
int rig_clear_markers(struct rig *rig);
#define RIG_TOMBSTONE UINT32_MAX

#endif
