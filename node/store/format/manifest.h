/* manifest.h: the manifest holds a shard's durable metadata: the list of segments, the known
 * damaged ranges, the open damage markers, the purge watermarks and the promise mark. It is a small
 * file that is replaced atomically (atomic_file.h).
 *
 * The file "manifest" consists of a header; lists of segments, damage markers, damaged ranges,
 * watermarks and reclaimed segments; if the shard is encrypted, an envelope with the keys of the
 * segments (manifest_keys.h); zeros up to a multiple of 4,096; the checkpoint; and zeros up to the
 * disk's alignment.
 *
 * Header (256 bytes)
 *    off len field
 *      0   4 magic "khoN"
 *      4   2 format       12; format 11 is the same without split blocks (block.h) in the segments,
 *                         and format 10 also has no cold segments
 *      6   2 reserved
 *      8   8 length       of the header, the five lists and the envelope
 *     16  16 checksum     XXH3-128, canonical byte order, of the bytes from 32 to `length`,
 *                         seeded with the XXH3-64 of the first 16 bytes
 *     32  16 cluster      zero until the shard has received a map
 *     48  16 incarnation
 *     64   4 shard
 *     68   4 shard_count
 *     72   8 generation   incremented each time the file is replaced
 *     80   8 durable      a sequence that is known to be durable
 *     88   8 next_segment the lowest segment id that was never used
 *     96   8 next_marker  the lowest marker id that was never used; starts at 1
 *    104   8 readmitted   the epoch of the latest readmission that was handled (R2)
 *    112   4 partitions   P; 0 if cluster is zero
 *    116   4 segments     this and the next four fields count the entries of the lists
 *    120   4 markers
 *    124   4 damages
 *    128   4 watermarks
 *    132   4 reclaimed
 *    136   8 base         the last sequence of the reclaimed segments that are older than all
 *                         listed ones; starts at 0
 *    144  16 base_checksum  header checksum of the last intact commit up to `base`, which is the
 *                         predecessor of the first listed commit
 *    160   8 promise_mark a counter above every ballot that the shard has promised (R8)
 *    168   4 stamp        the epoch of the latest STAMP request, or 0 (R16)
 *    172   4 cleared_epoch  the latest epoch in which a marker of lost versions was cleared, or 0
 *    176   1 undone       1 if a rollback may have undone erasures (R16), else 0
 *    177   1 repeating    1 while the recompaction runs that repeats those erasures, else 0
 *    178   6 reserved
 *    184   8 dated_ahead_ms  after a clean stop, no write has been dated ahead beyond this time
 *                         (store_promise.c); 0 if that is unknown
 *    192   8 recompact_below  the files whose `erase_by` is at most this are being replaced
 *                         (recompaction.h); at most `next_segment`
 *    200   8 erasures     the erasure generation (R14); 0 until a boundary was requested, and the
 *                         remaining fields are then 0 too
 *    208   8 boundary     the highest erasure boundary; at most `next_segment`
 *    216   8 gained_epoch the generation covers all partitions that were gained up to this epoch
 *    224   8 started_ms   wall time at which the latest recompaction for an erasure began, or 0
 *    232   8 running_ms   wall time of the first boundary that this recompaction covers; 0 once it
 *                         has ended
 *    240   8 waiting_ms   wall time of the first boundary that it does not cover, or 0
 *    248   1 encrypted    1 if there is an envelope, else 0
 *    249   7 reserved
 *
 * Readers search for headers after damage, and a stream starts at an offset that the client
 * chooses. They then look at bytes that clients wrote. In a secured cluster, those bytes are
 * encrypted and headers are authenticated, so a client cannot imitate a commit.
 *
 * Segment (160 bytes), sorted by id
 *      0   8 id
 *      8   8 size         of the file
 *     16   4 alignment
 *     20   1 sealed       1 if nothing more will be written; the next fields are then valid
 *     21   1 copied       percentage of `stored` that compaction wrote; 0 to 100
 *     22   1 loose        percentage of `size` that is loose (usage.h); 0 to 100. It is also valid
 *                         if the segment is not sealed, but may then be too low
 *     23   1 flags        1 recovered, 2 separated, 4 has_shadowed, 8 cold (struct segment). The
 *                         last two are also valid if the segment is not sealed
 *     24   8 end          offset at which the commits end
 *     32   8 last         the last sequence that this segment accounts for, including commits
 *                         lost or dropped at its end, and reclaimed segments between it and the
 *                         next listed one; never decreases, starting from `base`
 *     40   4 footer       offset of its last footer; 0 if none is known
 *     44   4 footer_bytes length of that footer
 *     48  16 last_checksum  header checksum of the last intact commit up to `last`, which is the
 *                         predecessor of the next commit
 *     64   8 stored       bytes that its blocks occupy (usage.h); below 2^32
 *     72   8 logical      total logical size of its records (usage.h)
 *     80   8 checked_ms   wall time at which it was created or last scrubbed completely
 *     88   8 erase_by     the lowest erasure boundary that needs the file removed, or 0; above `id`
 *                         and at most `boundary`. It is also valid if the segment is not sealed
 *     96  64 collections  its summary (summary.h)
 *
 * A cold segment (cold.h) is no part of the log. Its `last` and `last_checksum` are those of its
 * own chain of commits. All its fields are valid even if it is not sealed. `end` is then how far it
 * is synced, and a restart seals it there.
 *
 * Damage marker (32 + P / 8 bytes, rounded up to 8)
 *      0   8 id
 *      8   1 kind         a marker kind of proto/wire.h
 *      9   7 reserved
 *     16   8 epoch        of the map that was current when the marker was opened
 *     24   8 opened_ms
 *     32   … one bit per partition, 1 if it is marked; partition p is bit p mod 8 of byte p / 8
 *
 * Damaged range (40 bytes): a range of a segment that is known to be damaged. It is kept after its
 * marker is cleared, so that a block whose records were repaired does not open a new marker at the
 * next start.
 *      0   8 segment      id
 *      8   8 offset
 *     16   8 length       2^64 - 1 means up to the end. 0 is not damage: it records that a crash
 *                         interrupted the write of the footer at `offset`
 *     24   8 marker       that the damage opened; 0 if no live record was lost
 *     32   8 found_ms
 *
 * Watermark (24 bytes), sorted by partition; omitted if counter and generation are both 0
 *      0   4 partition
 *      4   4 reserved
 *      8   8 counter      tombstones at or below this counter were purged here (R7); the next
 *                         start purges again those that it finds in the log
 *     16   8 purge_generation
 *
 * Reclaimed segment (8 bytes): the id of a segment that is no longer listed because it has no live
 * records, but whose file may still exist. The next start removes the file.
 *
 * Checkpoint (4,096 bytes): how far the log is durable, so that recovery can distinguish a log that
 * has lost its end from a torn write (node/doc/limits.md). It is the only part of the file that
 * is also overwritten in place, which needs no free space. Its fields lie in one sector, so a power
 * cut leaves either the old or the new values.
 *      0   4 magic "khoD"
 *      4   4 shard
 *      8  16 incarnation
 *     24   8 durable      all commits up to this sequence are durable
 *     32   8 footers      all footers that directly follow a commit below this sequence are durable
 *     40   8 checksum     XXH3-64 of the preceding 40 bytes
 *     48   … zeros
 *
 * In memory, the manifest also holds the segment table, which has both persisted fields and fields
 * that last only until the next restart. A location (location.h) refers to a segment by its slot in
 * this table. Ids are never reused. A slot is reused once its segment is reclaimed and nothing
 * refers to it. */
#ifndef KHO_NODE_STORE_FORMAT_MANIFEST_H
#define KHO_NODE_STORE_FORMAT_MANIFEST_H

#include <internal/proto/wire.h>

#include "node/store/format/segment.h"
#include "node/store/format/summary.h"

struct shard_env;

enum {
    MANIFEST_HEADER = 256,
    MANIFEST_FORMAT = 12,
    MANIFEST_FORMAT_MIN = 10,
    MANIFEST_CHECKPOINT = 4096,
    MANIFEST_SEGMENT = 160,
    MANIFEST_MARKER = 32,
    MANIFEST_DAMAGE = 40,
    MANIFEST_WATERMARK = 24,
    MANIFEST_RECLAIMED = 8,
    MANIFEST_MARKERS_MAX = 1024,
    MANIFEST_DAMAGES_MAX = 1 << 16
};
#define MANIFEST_MAGIC      0x4E6F686Bu /* "khoN" */
#define CHECKPOINT_MAGIC    0x446F686Bu /* "khoD" */
#define MANIFEST_LENGTH_MAX (128u << 20)
#define DAMAGE_TO_END       UINT64_MAX
#define MANIFEST_NO_SLOT    UINT32_MAX

enum segment_state : uint8_t {
    SEGMENT_FREE,     /* the slot has no segment */
    SEGMENT_CREATING, /* the file is being preallocated */
    SEGMENT_LISTED,   /* listed in the manifest */
    SEGMENT_RECLAIMED /* no longer listed, but reads in flight may still use the slot */
};

struct segment {
    uint64_t id;
    uint64_t size;
    uint32_t alignment;
    bool sealed;
    bool cold; /* it holds only copies, and is no part of the log (cold.h) */
    uint64_t end;
    uint64_t last_sequence; /* the field `last` of a segment (see the top of this file) */
    struct kho_id last_checksum;
    uint32_t footer,
        /* Offset and length of the last footer known to be written; persisted only if sealed. */
        footer_bytes;
    uint64_t stored, logical_bytes; /* sizes of all its blocks and of all its records (usage.h) */
    uint64_t largest_logical_bytes; /* of any record that has been live since startup */
    uint64_t copied_bytes; /* the part of `stored` that compaction wrote, sorted by partition */
    uint64_t loose_bytes;  /* estimated saving from packing its records again (usage.h) */
    uint64_t checked_ms;
    uint64_t erase_by;
    struct summary summary;
    /* A restart found the segment unsealed and not empty. It may hold torn commits of any
     * collection, which its summary lacks. */
    bool recovered;
    /* The segment holds an older version of a key whose tombstone is old enough to purge. */
    bool has_shadowed;
    bool separated;        /* separation has filled the segment, and does not copy it again */
    struct cipher_key key; /* its data key, if it is encrypted */
    /* The remaining fields are not persisted. */
    uint64_t live_logical_bytes, live_records;
    /* The relative error that a sample has found in the estimate of its live bytes, and how many
     * logical bytes must be dead before the next sample (sampling.h). */
    double live_correction;
    uint64_t sample_due_bytes;
    /* If unsealed: all commits and footers up to this offset are written. */
    uint64_t written_end;
    /* If unsealed: where the last zeros that this process wrote into it end (zero_ahead.h). */
    uint64_t zeroed_end;
    /* If cold: no record in it was first written by a later commit of the log (stream.h). */
    uint64_t origin_sequence;
    uint32_t readers; /* scrub and stream reads in flight, and a running sample */
    /* The segment is damaged, so compaction must copy its intact records and its file is not
     * reused. */
    bool needs_recompaction;
    /* Startup could not read all of the segment, so it may hold records that the index lacks. */
    bool partly_unread;
    bool read_retried;  /* compaction has failed once to read live records; it retries only once */
    bool uncompactable; /* compaction cannot empty the segment */
    /* Compaction skips the segment until this time, after a lack of memory or disk space, or a
     * failed read. */
    uint64_t retry_ns;
    /* The current purge check has not examined the segment yet (purge_check.h). */
    bool purge_unchecked;
    /* This segment is loosely packed, mixed or corrupt, so the log must seal it early. */
    bool seal_early;
    bool separating; /* the segment belongs to the running batch of separation.h */
    enum segment_state state;
    uint32_t older, newer; /* slots of its listed neighbours by id, or MANIFEST_NO_SLOT */
    int32_t file;
    bool open;         /* the file is open for reading */
    bool foreign;      /* the file is open but has a different identity, so it is never read */
    bool has_data;     /* recovery found non-zero bytes after the header, or a damaged header */
    uint64_t data_end; /* end offset of the non-zero bytes that recovery found */
    struct first_commit_info {
        uint64_t sequence; /* 0 if no commit was seen */
        struct kho_id predecessor;
    } first_commit; /* the segment's first commit, according to that commit's header */
    struct last_footer_info {
        uint64_t last_sequence; /* the highest sequence that the footer covers */
        uint32_t offset, length;
    } seen_footer; /* the last footer that recovery saw, whether durable or not */
};

/* Returns true if the segment must be compacted regardless of how much of it is dead. If it is
 * open, its writer then moves on to the next one. */
static inline bool segment_must_compact(const struct segment *segment)
{
    return segment->needs_recompaction || segment->has_shadowed;
}

/* Returns a sequence of the log by which all records of a sealed or cold segment were durable. */
static inline uint64_t segment_origin_sequence(const struct segment *segment)
{
    return segment->cold ? segment->origin_sequence : segment->last_sequence;
}

struct damage_marker {
    uint64_t id;
    uint64_t epoch;
    uint64_t opened_ms;
    uint8_t kind; /* a marker kind of proto/wire.h */
    uint8_t *bits;
    uint32_t partition_count; /* number of marked partitions */
    /* Not persisted. True if the index still has the versions of the damaged records, so that only
     * their values are unknown. After a restart, the whole partition is unknown. */
    bool versions_known;
};

struct damage {
    uint64_t segment;
    uint64_t offset;
    uint64_t length;
    uint64_t marker;
    uint64_t found_ms;
};

/* Returns the end offset of the range, or UINT64_MAX if it extends to the end of the file. */
static inline uint64_t damage_end(const struct damage *damage)
{
    return damage->length > UINT64_MAX - damage->offset ? UINT64_MAX
                                                        : damage->offset + damage->length;
}

struct reclaimed_file {
    uint64_t id;
    uint64_t erase_by; /* as for a segment; a restart assumes the lowest possible value */
};

struct watermark {
    uint64_t counter;
    uint64_t purge_generation;
    /* The remaining fields are not persisted (purge_check.h). */
    uint64_t purgeable; /* no tombstone up to this counter hides an older record in the log */
    /* Lowest counter of a tombstone that the current purge check does not cover. */
    uint64_t lowest_unchecked;
    uint64_t oldest; /* no tombstone in the index has a lower counter */
};

struct checkpoint {
    uint64_t durable, footers;
};

/* The state of the shard's erasures. The top of this file describes the fields. */
struct manifest_erasure {
    uint64_t generation, boundary, gained_epoch, started_ms, running_ms, waiting_ms;
    bool undone, repeating;
    /* Not persisted: the first manifest.generation that stores the current erasure generation. */
    uint64_t raised_in;
};

/* A growable array. */
struct list {
    void *items;
    uint32_t count, capacity;
};

struct manifest {
    struct shard_env *env;
    /* The cipher and master keys (borrowed), or NULL if unencrypted. Set after manifest_init(). */
    struct cipher *cipher;
    const struct keyring *keyring;
    struct kho_id key_id;  /* id of the master key that the file had at startup, or zero */
    uint64_t nonce_prefix; /* random for each start of the shard (encryption.h) */
    struct identity identity;
    uint32_t shard_count;
    uint64_t generation, durable, next_segment, next_marker, readmitted;
    uint64_t promise_mark, dated_ahead_ms;
    uint32_t stamp, cleared_epoch;
    /* The HMAC key for the file "map", and the current map's HMAC (manifest_keys.h). */
    struct cipher_key map_key, map_tag;
    uint64_t map_epoch;
    uint64_t recompact_below;
    struct manifest_erasure erasure;
    uint32_t partitions;
    struct list segments; /* struct segment, indexed by slot */
    /* Slots of the oldest and newest listed segment, and the number listed. */
    uint32_t oldest, newest, listed;
    uint64_t base;
    struct kho_id base_checksum;
    struct list markers;          /* struct damage_marker */
    struct list damages;          /* struct damage, in the order found */
    struct list reclaimed;        /* struct reclaimed_file */
    struct watermark *watermarks; /* one per partition, once `partitions` is known */
    /* The number of open markers whose partitions must respond "unknown" because they may have lost
     * versions (manifest_unknown_marker()). */
    uint32_t unknown_markers;
    struct checkpoint checkpoint; /* the checkpoint last read or submitted for writing */
    /* Offset of the checkpoint in the file on disk; 0 if the file has none or the offset is
     * unknown. */
    uint64_t checkpoint_offset;
    /* The file that was read lacked the valid checkpoint that its format requires. */
    bool checkpoint_damaged;
    bool old_format; /* the file that was read had a format below MANIFEST_FORMAT */
};

void manifest_init(struct manifest *manifest, struct shard_env *env);
void manifest_fini(struct manifest *manifest);
/* Sets the partition count when the first map arrives, which sizes the watermarks and marker
 * bitmaps. Returns 0 or -ENOMEM. */
int manifest_set_partitions(struct manifest *manifest, uint32_t partitions);
/* Undoes manifest_set_partitions(), and removes all watermarks and markers. */
void manifest_unset_partitions(struct manifest *manifest);

static inline bool manifest_encrypts(const struct manifest *manifest)
{
    return manifest->keyring != NULL;
}
/* Returns the identity in the headers of a segment, together with its data key. */
static inline struct identity manifest_segment_identity(const struct manifest *manifest,
                                                        const struct segment *segment)
{
    struct identity identity = manifest->identity;
    if (manifest_encrypts(manifest))
        identity.encryption = (struct encryption){.cipher = manifest->cipher,
                                                  .key = segment->key,
                                                  .nonce_prefix = manifest->nonce_prefix};
    return identity;
}

/* Returns true if the segment must be compacted and its file deleted for an erasure
 * (recompaction.h). */
static inline bool manifest_must_recompact(const struct manifest *manifest,
                                           const struct segment *segment)
{
    return segment->erase_by != 0 && segment->erase_by <= manifest->recompact_below;
}
/* Returns false if the file of this reclaimed segment must be removed rather than reused. */
bool manifest_may_recycle(const struct manifest *manifest, uint64_t id);
/* Increments erasure.generation, unless no erasure was ever requested on this shard (R14). */
void manifest_raise_erasure_generation(struct manifest *manifest);

size_t manifest_length(const struct manifest *manifest);
/* Encodes the manifest, without its checkpoint, into the manifest_length() bytes at `to`. */
void manifest_encode(const struct manifest *manifest, uint8_t *to);
/* Returns the offset of the checkpoint in a file that begins with manifest_length() bytes. */
size_t manifest_checkpoint_offset(const struct manifest *manifest);
/* Encodes `manifest->checkpoint` into the MANIFEST_CHECKPOINT bytes at `to`. */
void manifest_checkpoint_encode(const struct manifest *manifest, uint8_t *to);
/* Decodes MANIFEST_CHECKPOINT bytes. Returns false if they are not a checkpoint of this shard. */
bool manifest_checkpoint_decode(struct manifest *manifest, const uint8_t *from);
/* Decodes a file into a freshly initialised manifest. Returns 0, KHO_EMALFORMED, KHO_ECHECKSUM,
 * KHO_EVERSION, KHO_EWRONGKEY (`key_id` is then set) or -ENOMEM; call manifest_fini() in any case.
 * The caller must check the identity and shard count. A damaged or missing checkpoint is not an
 * error: it sets `checkpoint_damaged`. */
int manifest_decode(struct manifest *manifest, const uint8_t *from, size_t length);
/* Finds the master key that a manifest file needs, without allocating. Returns 1 and sets *ret_id,
 * or 0 for an unencrypted file. Fails with KHO_EMALFORMED, KHO_ECHECKSUM or KHO_EVERSION. */
int manifest_key_id(const uint8_t *from, size_t length, struct kho_id *ret_id);

static inline struct segment *manifest_segment(const struct manifest *manifest, uint32_t slot)
{
    KHO_ASSERT(slot < manifest->segments.count);
    return (struct segment *)manifest->segments.items + slot;
}
static inline struct damage_marker *manifest_marker(const struct manifest *manifest, uint32_t i)
{
    KHO_ASSERT(i < manifest->markers.count);
    return (struct damage_marker *)manifest->markers.items + i;
}
static inline struct damage *manifest_damage(const struct manifest *manifest, uint32_t i)
{
    KHO_ASSERT(i < manifest->damages.count);
    return (struct damage *)manifest->damages.items + i;
}
static inline struct reclaimed_file *manifest_reclaimed(const struct manifest *manifest, uint32_t i)
{
    KHO_ASSERT(i < manifest->reclaimed.count);
    return (struct reclaimed_file *)manifest->reclaimed.items + i;
}
/* Reserves a free slot for a new segment. Returns 0, -ENOMEM, or -ENOSPC if locations cannot
 * address more slots. The table may move, which invalidates all pointers to segments. */
int manifest_reserve_slot(struct manifest *manifest, uint32_t *ret_slot);
/* Adds a segment to the manifest, in the slot that was reserved for it. Its id must be higher than
 * those of all other segments. */
void manifest_list_segment(struct manifest *manifest, uint32_t slot, const struct segment *segment);
/* Calls manifest_reserve_slot(), then manifest_list_segment(). */
int manifest_add_segment(struct manifest *manifest, const struct segment *segment);
/* Returns true if any slot holds a listed or reclaimed segment. */
bool manifest_has_segments(const struct manifest *manifest);
/* Returns true if the segment with this id has a known damaged range. */
bool manifest_has_damage(const struct manifest *manifest, uint64_t segment);
uint32_t manifest_damage_count(const struct manifest *manifest);
/* Removes all damaged ranges of the segment with this id. */
void manifest_drop_damage(struct manifest *manifest, uint64_t segment);
/* Removes a sealed segment without live records from the list, together with its damaged ranges.
 * Its `last_sequence` passes to the preceding segment of the log (or to `base`), so that
 * recovery does not mistake the removed commits for lost ones. The slot stays reserved until
 * manifest_free_slot(). Returns 0, or -ENOMEM without changing anything. */
int manifest_reclaim(struct manifest *manifest, uint32_t slot);
bool manifest_is_reclaimed(const struct manifest *manifest, uint64_t id);
/* Removes the id from the list of reclaimed segments. Call it once the removal or renaming of the
 * segment's file is durable. */
void manifest_reclaimed_file_gone(struct manifest *manifest, uint64_t id);
/* Frees the slot of a reclaimed segment that nothing refers to, or of a segment whose creation
 * failed. */
void manifest_free_slot(struct manifest *manifest, uint32_t slot);
/* Returns true if [offset, offset + length) of the segment lies within a known damaged range. */
bool manifest_damage_known(const struct manifest *manifest, uint64_t segment, uint64_t offset,
                           uint64_t length);
/* Adds a damaged range. If the list is full or there is no memory, the range is silently ignored.
 * That is safe, because the damage is then only treated as new when it is found again. */
void manifest_add_damage(struct manifest *manifest, const struct damage *damage);
/* Removes [offset, offset + length) of the segment from the damaged ranges, because it has proved
 * intact. Returns false without changing anything if no damage is known there, or if a range would
 * have to be split and the list cannot grow. */
bool manifest_cut_damage(struct manifest *manifest, uint64_t segment, uint64_t offset,
                         uint64_t length);

/* --- Damage markers --------------------------------------------------------------------------- */

/* Returns an open marker with this kind, epoch and `versions_known`, or else a new one in which no
 * partition is marked yet. Returns NULL if there is no memory or MANIFEST_MARKERS_MAX is reached.
 *
 * Sharing a marker keeps the list short. It is safe because only a repair in a higher epoch can
 * clear the marker, and that repair starts after all damage of the marker's epoch was found.
 *
 * Every call raises the erasure generation, because the damage may have destroyed a tombstone. */
struct damage_marker *manifest_open_marker(struct manifest *manifest, uint8_t kind, uint64_t epoch,
                                           uint64_t now_ms, bool versions_known);
void manifest_marker_set(struct manifest *manifest, struct damage_marker *marker,
                         uint32_t partition);
/* Clears the marker in one partition, and removes it if no partition remains. Returns false if the
 * partition was not marked. */
bool manifest_marker_clear(struct manifest *manifest, uint64_t id, uint32_t partition);
struct damage_marker *manifest_marker_find(const struct manifest *manifest, uint64_t id);
static inline bool manifest_marker_has(const struct damage_marker *marker, uint32_t partition)
{
    return (marker->bits[partition / 8] >> (partition % 8) & 1) != 0;
}
/* Returns the id of an open marker that makes the partition respond "unknown", or 0. Markers of the
 * kind WIRE_MARKER_SUSPECT do not count, because they only add a flag to responses. Markers with
 * `versions_known` do not count either. */
uint64_t manifest_unknown_marker(const struct manifest *manifest, uint32_t partition);
/* Returns the id of an open marker of the partition, or 0 if there is none. The result of
 * manifest_unknown_marker() is preferred. */
uint64_t manifest_marker_of(const struct manifest *manifest, uint32_t partition);
bool manifest_suspect(const struct manifest *manifest);

#endif
