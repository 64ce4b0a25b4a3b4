/* config.h: the configuration of one shard. */
#ifndef KHO_NODE_CONFIG_H
#define KHO_NODE_CONFIG_H

#include <base/base.h>

/* The default and the maximum of shard_options.footer_entries. */
enum { FOOTER_ENTRIES = 16384 };

struct shard_options {
    uint32_t shard;       /* this one's number */
    uint32_t shard_count; /* of the folder */
    struct kho_id incarnation;
    struct kho_id boot;
    uint64_t seed;
    uint64_t segment_bytes;   /* 32 MiB to 256 MiB, a multiple of 1 MiB; fewer, down to 1 MiB, only
                                 for tests, in which each record fits */
    uint32_t alignment;       /* of direct I/O: a power of two, 512 to 65,536 */
    uint64_t memory_max;      /* bytes, index and buffers included; at least 64 MiB */
    uint32_t connections_max; /* size of the connection table */
    uint32_t clients_max;     /* of those, for others than admins; 0: seven eighths, rounded up */
    uint32_t commits_max;     /* commits in flight, 1 to 16 */
    uint32_t
        footer_entries;     /* records after which a footer is written, at most 16,384 (footer.h) */
    uint32_t idle_mark_ms;  /* after so long without a write an empty commit marks the end (R3) */
    uint32_t calm_ms;       /* after so long without one the disk is free for other things */
    uint64_t reserve_bytes; /* R4: below this much free disk user writes are refused; deletes,
                               repair and write-back below half of it; compaction below a quarter */
    uint64_t compact_rate;  /* bytes of segments that compaction reads a second; 0: none */
    uint64_t regroup_rate; /* bytes a second of what it puts in the order of partitions while nobody
                              asks (compact.h); 0: records stay as they were written */
    uint64_t scrub_ms;     /* for a pass of the scrub over all sealed segments; 0: none is made */
    uint64_t tombstone_ms; /* tombstones stay at least so long: the longest deadline (R7) */
    uint32_t compact_dead_percent; /* of the sealed segments, from which on it works: 10 to 90 */
};

/* Sets every option to its default. */
void shard_options_init(struct shard_options *options);
/* Returns true if every option is within its range. */
bool shard_options_valid(const struct shard_options *options);

#endif
