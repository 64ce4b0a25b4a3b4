/* shard_options.h: the configuration of one shard. */
#ifndef KHO_NODE_BASE_SHARD_OPTIONS_H
#define KHO_NODE_BASE_SHARD_OPTIONS_H

#include <internal/base/base.h>
#include <internal/proto/cipher.h>

/* The default and the maximum of shard_options.footer_entries. */
enum { FOOTER_ENTRIES = 16384 };
/* The default of shard_options.compact_rate. */
enum { COMPACT_RATE_DEFAULT = 64 << 20 };
/* The default of shard_options.segment_bytes. `kho-node init` lowers it for a small volume. */
enum { SEGMENT_BYTES_DEFAULT = 256 << 20 };

struct shard_options {
    uint32_t shard;       /* the index of this shard */
    uint32_t shard_count; /* the number of shards in the data directory */
    struct kho_id incarnation;
    struct kho_id boot;
    uint64_t machine; /* the id of the node's machine, or 0 if it is unknown */
    uint64_t seed;
    /* The size of a segment file: 32 MiB to 256 MiB, a multiple of 1 MiB. Tests may use as little
     * as 1 MiB if each of their records fits. */
    uint64_t segment_bytes;
    uint32_t alignment;       /* the alignment for direct I/O: a power of two, 512 to 65,536 */
    uint64_t memory_max;      /* the limit in bytes, including index and buffers; at least 64 MiB */
    uint64_t cache_bytes_max; /* the limit of the cache; 0 for 3/4 of `memory_max` */
    uint32_t connections_max; /* the size of the connection table */
    /* The limit on connections of ordinary clients; the rest of the table is reserved for admins. 0
     * means 7/8 of connections_max, rounded up. */
    uint32_t clients_max;
    uint32_t files_max;   /* the shard's part of the limit on open files; 0 if it is unknown */
    uint32_t commits_max; /* the limit on commits in flight, 1 to 16 */
    /* A footer is written after this many records, at most 16,384 (footer.h). */
    uint32_t footer_entries;
    /* After this long without a write, an empty commit proves that the log's end is durable
     * (R3). */
    uint32_t empty_commit_ms;
    /* After this long without a write, background work may treat the disk as idle. */
    uint32_t write_idle_ms;
    /* Puts are refused if less disk space is free than this, or than 1/32 of the node's logs.
     * Copies are refused below half of it, and the rest is for deletes and compaction (R4). */
    uint64_t reserve_bytes;
    /* Segment bytes that compaction reads per second; 0 disables compaction. */
    uint64_t compact_rate;
    /* Bytes of records per second that compaction sorts by partition while the shard is idle
     * (compaction.h); 0 leaves records in the order in which they were written. */
    uint64_t recluster_rate;
    /* The duration of one scrub pass over all sealed segments; 0 disables the scrub. */
    uint64_t scrub_ms;
    /* The minimum age of a tombstone before it is purged: the longest deadline of a call (R7). */
    uint64_t tombstone_ms;
    /* Compaction starts when this percentage of the bytes in sealed segments is dead, that is, no
     * longer referenced by the index: 10 to 90. */
    uint32_t compact_dead_percent;
    /* While half of the disk is free, compaction also waits until a segment is 90 % dead. */
    bool compacts_late;
    /* Asks the kernel for huge pages, for memory that is aligned to them and not yet written. The
     * driver supplies it, because the core makes no system calls. NULL is allowed. */
    void (*advise_huge_pages)(void *memory, size_t bytes);
    /* Sets the process's statistics, such as CPU time, in `stats` (STAT_COUNT entries). The driver
     * supplies it, because the core makes no system calls. NULL is allowed. */
    void (*process_stats)(uint64_t *stats);
    /* Copies the node's warnings for STATUS (wire.h), and returns their length. NULL is allowed. */
    uint32_t (*warnings)(char *to);
    /* The node's credentials, or NULL if it has no certificate. They are borrowed until
     * shard_set_crypto() replaces them. */
    const struct crypto *crypto;
    /* The master keys, and a cipher that only this shard uses and that outlives the shard. The
     * keyring is empty if and only if `crypto` is NULL; the cipher may then be NULL too. */
    struct keyring keyring;
    struct cipher *cipher;
    /* The limit on the size of the shard's audit log on disk (R13); at least 1 MiB. */
    uint64_t audit_bytes_max;
    /* The minimum time between the starts of two segment recompactions that erase data (R14). */
    uint64_t erasure_period_ms;
};

/* The options that can change while a shard runs; see shard_options for their meanings. */
struct shard_tuning {
    uint64_t reserve_bytes, compact_rate, recluster_rate, scrub_ms;
    uint64_t audit_bytes_max, erasure_period_ms;
};

/* The statistics of TLS, which only the driver knows; see <internal/base/stats.h>. */
struct shard_tls_stats {
    uint64_t handshakes_failed;
    bool handshakes_behind, certificate_rejected;
};

/* Sets every option to its default. */
void shard_options_init(struct shard_options *options);
/* Returns true if every option is within its range. */
bool shard_options_valid(const struct shard_options *options);

#endif
