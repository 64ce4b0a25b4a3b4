/* stats.h: the statistics that a node reports. */
#ifndef KHO_INTERNAL_BASE_STATS_H
#define KHO_INTERNAL_BASE_STATS_H

#include <stdint.h>

/* The statistics in a STATUS response: X(name, description). Add new ones only at the end. */
#define KHO_STATS(X)                                                                               \
    X(records, "index entries, including tombstones")                                              \
    X(tombstones, "index entries that mark deleted keys")                                          \
    X(value_bytes, "bytes of records before compression")                                          \
    X(segments, "segment files")                                                                   \
    X(segment_bytes, "bytes of the log in use, in all segments")                                   \
    X(commits, "commits made durable since start")                                                 \
    X(commit_bytes, "bytes committed since start, including padding")                              \
    X(records_written, "records stored since start")                                               \
    X(reads, "records read since start")                                                           \
    X(disk_reads, "reads that went to the disk since start")                                       \
    X(cache_hits, "reads served from the cache since start")                                       \
    X(memory_bytes, "memory used by the index, buffers and cache")                                 \
    X(memory_max, "the memory limit in bytes")                                                     \
    X(index_bytes, "memory used by the index")                                                     \
    X(connections, "open connections")                                                             \
    X(disk_free, "free bytes in the data directory's file system at the last check")               \
    X(damaged_blocks, "blocks known to be damaged")                                                \
    X(damaged_values, "index entries whose value is damaged")                                      \
    X(damage_markers, "damage markers that repair has not cleared yet")                            \
    X(damaged_partitions, "partitions that have a damage marker")                                  \
    X(suspect,                                                                                     \
      "1 if the end of the shard's log may be damaged, so that it counts towards no read quorum")  \
    X(readonly, "1 if a disk write failed and the shard refuses writes")                           \
    X(durable_sequence, "sequence number of the last durable commit")                              \
    X(epoch, "epoch of the cluster map")                                                           \
    X(recovery_ms, "time that the last start spent reading the log")                               \
    X(requests_refused, "requests refused since start")                                            \
    X(sealed_bytes, "bytes of segment files that are full")                                        \
    X(dead_bytes, "overwritten records and padding in full segments, in bytes")                    \
    X(compacted_segments, "segments that compaction freed since start")                            \
    X(compaction_read_bytes, "bytes of segments that compaction read since start")                 \
    X(compaction_copied_bytes, "uncompressed bytes of records that compaction copied since start") \
    X(zeroed_bytes, "bytes of zeros written ahead of the log since start")                         \
    X(footer_bytes, "bytes of footers written since start")                                        \
    X(scrubbed_bytes, "bytes of segments that the scrub read since start")                         \
    X(scrub_age, "seconds since the least recently scrubbed segment was scrubbed")                 \
    X(recycled_segments, "segment files reused since start")                                       \
    X(unclustered_bytes, "bytes of records not yet sorted by partition or collection")             \
    X(disk_full, "1 if the disk has no space for new records, even those from a repair")           \
    X(memory_full, "1 if new keys are refused, or were just refused, for lack of memory")          \
    X(disk_low, "1 if the disk has no room above the reserve, so that user writes are refused")    \
    X(disk_stalled_ms, "how long a disk operation has been waiting, if 10 s or more")              \
    X(writes_stalled_ms,                                                                           \
      "how long writes have waited although the disk responds, if 10 s or more")                   \
    X(clock_behind_ms, "how far the clock is behind the cluster's time, if more than 60 s")        \
    X(clock_ahead_ms, "how far the clock is ahead of the cluster's time, if more than 60 s")       \
    X(clients_refused_ms, "how long new clients have been refused, if 10 s or more")               \
    X(epochs_behind, "how many epochs the node's map is behind the cluster's")                     \
    X(uptime_ms, "time since the node started")                                                    \
    X(disk_total, "used plus available bytes of the data file system")                             \
    X(commit_p99_us, "99th percentile of commit latency in the last 1 to 2 minutes; 0 if none")    \
    X(disk_reserve, "free disk space below which user writes are refused, in bytes")               \
    X(promises_given, "ballots promised since start")                                              \
    X(promises_refused, "ballots refused since start")                                             \
    X(writes_outbid, "writes refused since start because a higher ballot was promised")            \
    X(requests_denied, "requests denied since start")                                              \
    X(handshakes_failed, "TLS handshakes that failed or were dropped since start")                 \
    X(certificate_rejected,                                                                        \
      "1 if the certificate files are invalid, so that older ones stay in use")                    \
    X(throttled_ms, "time for which limits have paused services since start")                      \
    X(writes_over_quota, "writes refused since start because a collection's quota is used up")     \
    X(attestations, "attestations signed or checked since start")                                  \
    X(audit_entries, "keys, ranges and events written to the audit log since start")               \
    X(audit_bytes, "bytes of the audit log on disk")                                               \
    X(audit_backlog_bytes, "bytes of the audit log that some auditor has not collected yet")       \
    X(audit_limit_bytes, "the limit on the size of the audit log; 0 if nothing is audited")        \
    X(audit_dropped_blocks, "audit blocks dropped since start, because no auditor is listed")      \
    X(audit_refusals, "requests refused since start because they could not be audited")            \
    X(audit_full, "1 if the audit log cannot be written, so that audited requests are refused")    \
    X(encrypted, "1 if new data is encrypted on the disk")                                         \
    X(key_id, "the first 32 bits of the id of the current master key; 0 without one")              \
    X(old_key_files, "files that still need a master key other than the current one")              \
    X(erasure_pending_bytes, "bytes of segments that an erasure has yet to recompact")             \
    X(erasure_overdue, "1 if an erasure has not been completed within 72 hours")                   \
    X(cpu_us, "CPU time of the node's process since start, including its I/O workers")             \
    X(resident_bytes, "resident memory of the node's process")                                     \
    X(uring_refused, "1 if the kernel refuses io_uring, so that the node uses the posix engine")   \
    X(version_lead_ms, "how far new versions are ahead of the clock, if more than 60 s")           \
    X(loose_bytes, "bytes of small records that compaction has yet to pack or to recompress")      \
    X(files_lost, "files that another program has removed or changed, and that are still needed")  \
    X(key_room, "how many more keys the fullest shard can take")                                   \
    X(memory_percent, "how much of its memory for keys the fullest shard uses")                    \
    X(disk_percent,                                                                                \
      "how much of the disk above the reserve is not room, or is due for the next segments")       \
    X(audit_percent, "how much of its audit log the fullest shard must keep for the auditors")     \
    X(connections_percent, "how much of its limit on clients the busiest shard uses")              \
    X(files_percent, "how much of its part of the limit on open files the fullest shard uses")     \
    X(map_percent, "how much of its limit on collections, grants or size the cluster map uses")    \
    X(quota_percent, "the most that a shard uses of its share of a collection's quota")            \
    X(quota_collection,                                                                            \
      "the id of the collection that uses the most of a shard's share of its quota")               \
    X(purge_overdue, "1 if a tombstone should have been purged weeks ago")                         \
    X(handshakes_behind, "1 if clients wait for TLS handshakes, or may not have reconnected yet")  \
    X(shed_by_limit, "requests shed since start because too many waited for a rate limit")         \
    X(shed_by_disk, "requests shed since start because too many waited for the disk")              \
    X(overloaded, "1 if services have long been waiting for a rate limit, the disk or the CPU")    \
    X(crowded_responses, "responses since start to clients that had waited behind many others")    \
    X(reclaimable_bytes, "disk space that compaction will free when it is needed, in bytes")       \
    X(writes_deferred, "writes since start that were told to wait until compaction frees space")   \
    X(tombstones_percent, "how much of its allowance for tombstones quota_collection uses")        \
    X(cache_bytes, "memory used by the cache")                                                     \
    X(cache_record_bytes, "the part of the cache's memory that is used for single records")        \
    X(cache_record_hits, "cache hits that a single record has served since start")                 \
    X(unconfirmed, "1 if no repair has compared the shard with its peers since its start")         \
    X(dated_ahead_until_ms, "the latest date that a write may have got ahead of its time")         \
    X(writes_locked, "writes and promises refused since start because of a collection's lock")

enum wire_stat {
#define KHO_STAT_ENUM(name, sentence) STAT_##name,
    KHO_STATS(KHO_STAT_ENUM)
#undef KHO_STAT_ENUM
        STAT_COUNT
};

/* Returns how much of a limit is used, from 0 to 100. It rounds down. */
static inline uint64_t stat_percent(uint64_t used, uint64_t limit)
{
    return used == 0 ? 0 : used >= limit ? 100 : 100 * used / limit;
}

/* Returns a node's *room*: the bytes that further records may take on its disk. That is the free
 * space above the reserve, plus the dead data that compaction will free. An aged node keeps little
 * space free, so every check, warning and forecast must use the room. */
static inline uint64_t stat_disk_room(const uint64_t stats[STAT_COUNT])
{
    uint64_t available = stats[STAT_disk_free] + stats[STAT_reclaimable_bytes];
    return available > stats[STAT_disk_reserve] ? available - stats[STAT_disk_reserve] : 0;
}

/* Returns the bytes of a node's file system that are neither free nor reclaimable. */
static inline uint64_t stat_disk_used(const uint64_t stats[STAT_COUNT])
{
    uint64_t available = stats[STAT_disk_free] + stats[STAT_reclaimable_bytes];
    return stats[STAT_disk_total] > available ? stats[STAT_disk_total] - available : 0;
}

#endif
