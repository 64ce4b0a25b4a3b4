/* wire.h: the messages between a client and a node.
 *
 * A connection opens with one HELLO of 64 bytes from the client, answered by one of 128 bytes from
 * the shard that it names; the client sends nothing more until that answer is there. From then on
 * both sides send *frames*: a head of 64 bytes and a body, at most 256 KiB together. A request
 * carries many operations of one type; its answer names it by `request`. Answers come in any order,
 * and an answer may come as several frames: all but the last have KHO_FRAME_MORE. All integers are
 * little-endian. Reserved fields are sent as 0. A node refuses a frame in which one is not 0, but
 * ignores those of HELLO and of a map. Hashes are unseeded unless a seed is named.
 *
 * client/doc/protocol-limits.md gives the limit of every number in these messages, and
 * tests/unit/wire_vectors.txt has examples of their bytes.
 *
 * HELLO, client to node (64)                  HELLO, node to client (128)
 *   off len field                               off len field
 *     0   4 magic "khoH"                          0   4 magic "khoH"
 *     4   2 protocol_min                          4   2 protocol   the one to speak
 *     6   2 protocol_max                          6   2 flags      KHO_HELLO_*
 *     8  16 cluster     zero: not known           8   4 status     0, or a code of error.h: then
 *    24   4 shard                                                  the node closes after this
 *    28   4 flags       KHO_CLIENT_*             12   4 shard_count
 *    32   8 epoch       of the client's map      16  16 cluster    zero: the node has no map
 *    40  16 reserved                             32  16 incarnation
 *    56   8 XXH3-64 of the 56 bytes before       48  16 boot       drawn at each start
 *                                                64   8 epoch      of the node's map, 0: none
 *                                                72   8 map_hash   bytes 32 to 39 of the map
 *                                                80   8 durable    the shard's durable sequence
 *                                                88   8 wall_ms
 *                                                96   8 features   KHO_FEATURE_*
 *                                               104  16 reserved
 *                                               120   8 XXH3-64 of the 120 bytes before
 *
 * Frame head (64)
 *     0   4 length      of the whole frame, head included: 64 to 262,144
 *     4   1 type        enum wire_type; an answer has the type of its request
 *     5   1 flags       KHO_FRAME_*
 *     6   2 count       of entries in the body
 *     8   8 checksum    XXH3-64 of the body, even an empty one, with a seed. The seed is the
 *                       XXH3-64 of 56 bytes: bytes 0 to 7 of this head, then bytes 16 to 63
 *    16   8 request     chosen by the client, unique among its requests under way
 *    24   8 epoch       request: of the map it was asked under; answer: of the node's map
 *    32   8 map_hash    the same map's
 *    40  16 cluster     request: the cluster's id
 *        or, answer:    40 8 wall_ms of the node, 48 8 durable sequence of the shard
 *    56   4 status      answer: 0, or why the whole request was refused; then count is 0 and the
 *                       body is empty, or, for KHO_EEPOCHOLD, the node's map
 *    60   4 reserved
 *
 * HELLO, MAP and MAP_PUSH are exempt from the check of epoch and cluster; STATUS from that of the
 * epoch.
 *
 * Bodies (request -> answer). Entries follow one another without padding. A record's value may have
 * been compressed by its writer (record.h, codec 1), wherever a record stands: all that speak this
 * protocol take it, nodes give it back as it came, and readers unpack it. The lengths of a record
 * and of its DATA frames are those of the bytes sent.
 *   PROBE   ask { collection 4, partition 4, hash_low 8, hash_high 8 } x count
 *        -> { counter 8, writer 4, state 1, reserved 3, floor 8, drops 8 } x count, same order.
 *           Serves the stamp of a put and the votes of a get: an index look-up, no disk. `state`
 *           is enum wire_state; `floor` and `drops` are the partition's (R7).
 *   WRITE   { record } x count, or, with KHO_FRAME_COPY (write-back or repair: an existing
 *           version, R6), { drops 8, record } x count: the drop number that this node told before
 *           the source was read (R7). The values of all records have at most KHO_FRAME_VALUES_MAX
 *           bytes uncompressed: as many as one may have
 *        -> { status 4, reserved 4 } x count, same order: 0 is a durable acknowledgement
 *   WRITE_LARGE  as WRITE with count 1, but the body ends before the value; the value follows in
 *           DATA frames of the same request id, the last without KHO_FRAME_MORE -> as WRITE.
 *           Mandatory where the frame would pass 256 KiB.
 *   WRITE_BLOCKS  as WRITE, with the records compressed by the client, once for all replicas: {
 *           raw_len 4, stored_len 4, records 4, reserved 4, LZ4 block of stored_len bytes } once
 *           or more. A block unpacks to `records` records end to end, raw_len bytes of them (at
 *           most KHO_BLOCK_RAW_MAX), none of which is compressed by itself; all of a frame to at
 *           most KHO_FRAME_RAW_MAX. `count` is of records, in all blocks. A node stores a block
 *           as it came where it takes all that is in it. With KHO_FRAME_COPY the records are
 *           existing versions, which came from a PULL; no drop numbers are told, and what would
 *           need one (R7: a key that isn't here, at or below the floor of a partition whose
 *           tombstones were dropped) is refused with KHO_EDROPPED
 *        -> as WRITE
 *   READ    { collection 4, key_len 2, ask 2, partition 4, reserved 4, hash_low 8, hash_high 8,
 *           key } x count; `ask` is KHO_READ_*. With key_len 0 the record is named by its tag
 *           (the hash's upper 72 bits; listing and repair know no more), else by its key.
 *        -> { index 4, status 4, floor 8, drops 8, state 1, reserved 3, record_len 4, record }:
 *           in any order, over several frames; `index` says which entry it answers. status 0 with
 *           state PRESENT or TOMBSTONE: the record follows (its value left out, record_len
 *           shorter, if KHO_READ_HEAD asked so). status 0 with state ABSENT: no record. Other
 *           statuses (KHO_EUNKNOWN, KHO_EDAMAGED, -EIO): no vote, no record. A record that
 *           doesn't fit in a frame comes in a frame of its own with KHO_FRAME_LARGE: one entry
 *           whose record ends before the value; DATA frames of the same request id follow at
 *           once, the last with KHO_FRAME_LAST_DATA.
 *   LIST    { collection 4, partition_from 4, partition_to 4 (past the last), tag_low 1, ask 1,
 *             reserved 2, tag_high 8, limit 4, reserved 4 }, count 1
 *        -> each frame: { next_partition 4, next_tag_low 1, done 1, reserved 2, next_tag_high 8
 *           }, then { partition 4, writer 4, counter 8, tag_high 8, tag_low 1, state 1, reserved
 *           2, record_len 4, record } x count in order of (partition, tag). Records are sent only
 *           with ask KHO_LIST_RECORDS, and never those over 64 KiB uncompressed (record_len 0:
 *           READ them by tag). `next` (of the last frame) is where to go on; done 1: nothing is
 *           left in the range. KHO_FRAME_EPISODE: a damage episode is open in a partition of the
 *           range.
 *   DIGEST  { collection 4 (KHO_ALL: every one), partition_from 4, partition_to 4, reserved 4 }
 *        -> { collection 4, partition 4, count 8, bytes 8, sum 16, floor 8, drops 8, episode 8 }
 *           x count over several frames; empty tables are left out. `count` is of entries,
 *           tombstones included; `episode` is the id of an open one, or 0. Where an episode is
 *           open over a partition without records, an entry with collection KHO_ALL tells it.
 *   EPISODES  empty -> { id 8, kind 4, partitions 4, epoch 8, opened_ms 8, first_partition 4,
 *           reserved 4 } x count; partitions: how many are open; epoch: the node's when it opened
 *   EPISODE_CLOSE  { id 8, partition 4, accepted 4 } x count -> { status 4, reserved 4 } x count.
 *           accepted 1: nobody can show that nothing is lost there, and an admin goes on all the
 *           same; the node's log says so. KHO_EEPISODE: the request's epoch isn't above that in
 *           which the episode opened.
 *   FORGET  { collection 4, partition 4, hash_low 8, hash_high 8, counter 8, writer 4, accepted 4
 *           } x count -> { status 4, reserved 4 } x count: the node gives up a version whose
 *           value it lost, named by tag, since nobody else has it and it was never acknowledged,
 *           or (accepted 1) an admin goes on without it; until repair has closed the partition's
 *           episodes, that answers unknown. -ENOENT: the node has another version of the key, or
 *           the value; KHO_EBUSY: the key is being written; KHO_EEPISODE: no episode is open
 *           there, or one that opened in the request's epoch.
 *   TOMBSTONES  { collection 4, partition 4, counter 8 } x count -> { count 8, sum 16, floor 8,
 *           clean 8 } x count, same order: the table's tombstones at or below the counter, and the
 *           sum of a hash of each; up to where the partition's were dropped here; up to where they
 *           could be, as far as this node knows (R7); with KHO_ALL, where there are none, no
 *           further than that. At most KHO_TOMBSTONES_ASKS entries, each of which may look at a
 *           whole table; counter 0 doesn't.
 *   DROP    { partition 4, reserved 4, counter 8 } x count -> { status 4, reserved 4 } x count:
 *           the partition's tombstones up to there go, in all collections. KHO_EMALFORMED: above
 *           the map's floor. KHO_ENOTPURGEABLE: the counter is too recent by the node's clock, or
 *           there are such tombstones and the counter is above `clean`.
 *   NOTICE  Sent by the node without a request, and only to a client that set KHO_CLIENT_NOTICES.
 *           It has no body, and `request` is 0. Status 0 is a heartbeat: the node is alive, and
 *           the client's requests are being served or wait for their turn. Status KHO_ECONNLIMIT
 *           is an eviction: the node closes the connection and has carried out no request that it
 *           has not answered. The client must not connect again until it has a request to send.
 *   STATUS  empty -> { value 8 } x count, in the order of KHO_STATS; more may follow in time.
 *           With KHO_FEATURE_HEALTH the request may carry a report, { clock_skew_ms 8, epoch 8 },
 *           count 0: how far the node's clock is ahead of the cluster's time (signed; -2^63:
 *           unknown) and the cluster's epoch (0: unknown). Any value is accepted, because a
 *           report affects only the node's statistics and log.
 *   MAP     empty -> the node's map (count 1), or count 0 where it has none
 *   MAP_PUSH  { expected_epoch 8, expected_hash 8, decide 1, reserved 7, map }. decide 1: a
 *           change, compared with and swapped for the expected map, at its home node only
 *           (KHO_ENOTHOME); decide 0: a decided map, brought to a node that is behind. Answered
 *           once it is durable. KHO_EEPOCHOLD with the node's map: the node has a higher one, or
 *           the swap lost. decide 2 (KHO_FEATURE_RELAY): as 0, but relayed by any client. The node
 *           refuses a relayed map of an earlier term than its own (map.h) with KHO_ENOTHOME.
 *   FLUSH   empty -> empty, when all that was accepted before is durable
 *   LEASE   { holder 16, ttl_ms 4, reserved 4, name 40 }, count 1
 *        -> { held 1, reserved 3, left_ms 4, name 40 }, count 1: who repairs the cluster, of
 *           several programs that could. It is the holder's for ttl_ms where nobody else has it;
 *           ttl_ms 0 gives it back. held 0: another one's, `name`, for left_ms more. The shard
 *           that is asked keeps it in memory: it is advice, and nothing is refused for want of
 *           it. A ttl_ms above WIRE_LEASE_MS_MAX is shortened to that.
 *   PULL    { segment 8, offset 8, until 8, limit 4, frame 4, wanted 1 x partitions of the map,
 *           collection 4 or nothing }, count 1: small records of many partitions, in the order in
 *           which they lie on the disk: of all collections for a replica that lacks most of them,
 *           of one for a scan. `wanted` has a byte for each partition: records of collections
 *           with more copies than that are wanted, 255: none. The first page begins at segment 0,
 *           offset 0, until 0, others where the one before ended; who doesn't mind a record twice
 *           may raise `until`. A page looks at some `limit` bytes of the log; its frames unpack to
 *           at most `frame` each, at least KHO_BLOCK_RAW_MAX
 *        -> each frame: { segment 8, offset 8, until 8, looked 4, done 1, reserved 3 }, then
 *           blocks as in WRITE_BLOCKS; `count` is of their records. In the last frame stands
 *           where to go on and how many bytes were looked at; done 1: all that was there at the
 *           first page was (`until`: the durable sequence then). Not every record comes: those
 *           that are large, compressed by their writers, or were moved within the log meanwhile
 *           are left to LIST and READ. Pages of several requests take turns. KHO_EBUSY: too many
 *           wait (without KHO_FEATURE_SCAN: one is under way), or there is no memory for it.
 */
#ifndef KHO_WIRE_H
#define KHO_WIRE_H

#include <base/base.h>
#include <kho/error.h>
#include <proto/key.h>
#include <proto/record.h>
#include <proto/version.h>

#define KHO_PROTOCOL          1u
#define KHO_HELLO_MAGIC       0x486F686Bu /* "khoH" */
#define KHO_HELLO_CLIENT_SIZE 64u
#define KHO_HELLO_NODE_SIZE   128u
#define KHO_FRAME_HEAD        64u
#define KHO_FRAME_MAX         (256u << 10)
#define KHO_FRAME_ENTRIES_MAX 4096u
#define KHO_FRAME_RAW_MAX     KHO_FRAME_MAX /* of WRITE_BLOCKS, uncompressed */
#define KHO_FRAME_VALUES_MAX  KHO_VALUE_MAX /* of WRITE, uncompressed */
#define KHO_TOMBSTONES_ASKS   16u
#define KHO_LIST_RECORD_MAX   (64u << 10)
#define KHO_ALL               0xFFFFFFFFu
#define WIRE_LEASE_MS_MAX     60000u
#define WIRE_DURABLE_MAX      (UINT64_C(1) << 56) /* no log reaches this sequence */
#define KHO_PULL_NOTHING      255u                /* of a partition: nothing of it is wanted */

/* HELLO flags of a client. A node ignores the flags that it does not know. */
#define KHO_CLIENT_NOTICES 1u /* the client accepts NOTICE frames */
#define KHO_CLIENT_ADMIN   2u /* the client may use a connection that is reserved for admins */

/* HELLO flags of a node. */
#define KHO_HELLO_SUSPECT  1u /* an episode of the whole shard is open (R3) */
#define KHO_HELLO_READONLY 2u /* a write to disk failed (R4) */
#define KHO_HELLO_EPISODE                                                                          \
    4u /* some episode is open: a durable sequence that went back is known                         \
        */

/* What a node can do that older ones can't: what is missing isn't asked of it. */
#define KHO_FEATURE_LEASE      1u   /* LEASE */
#define KHO_FEATURE_ACCEPT     2u   /* `accepted` in EPISODE_CLOSE and FORGET */
#define KHO_FEATURE_PULL       4u   /* PULL, and WRITE_BLOCKS of copies */
#define KHO_FEATURE_SCAN       8u   /* PULL of one collection */
#define KHO_FEATURE_RELAY      16u  /* MAP_PUSH of a relayed map */
#define KHO_FEATURE_LONG_HOSTS 64u  /* reads map format 5 */
#define KHO_FEATURE_HEALTH     128u /* a report in STATUS */
#define KHO_FEATURES                                                                               \
    (KHO_FEATURE_LEASE | KHO_FEATURE_ACCEPT | KHO_FEATURE_PULL | KHO_FEATURE_SCAN |                \
     KHO_FEATURE_RELAY | KHO_FEATURE_LONG_HOSTS | KHO_FEATURE_HEALTH)

/* Frame flags. */
#define KHO_FRAME_MORE      1u  /* more frames of this answer, or of this value, follow */
#define KHO_FRAME_COPY      2u  /* WRITE: an existing version, with drop numbers; WRITE_BLOCKS */
#define KHO_FRAME_SUSPECT   4u  /* answer: the shard is suspect; this is no vote (R3) */
#define KHO_FRAME_LARGE     8u  /* READ answer: the value follows in DATA frames */
#define KHO_FRAME_LAST_DATA 16u /* DATA: the value ends with this frame */
#define KHO_FRAME_EPISODE   32u /* LIST answer: an episode is open in the range */
#define KHO_FRAME_QUIET     64u /* answer: nobody put or got records by their keys in KHO_QUIET_NS */
#define KHO_QUIET_NS        1000000000ull

#define KHO_READ_RECORD  0u
#define KHO_READ_HEAD    1u
#define KHO_LIST_RECORDS 1u
#define KHO_PUSH_RELAY   2u /* `decide` of MAP_PUSH */

enum wire_type {
    WIRE_PROBE = 1,
    WIRE_WRITE = 2,
    WIRE_WRITE_LARGE = 3,
    WIRE_WRITE_BLOCKS = 4,
    WIRE_DATA = 5,
    WIRE_READ = 6,
    WIRE_LIST = 7,
    WIRE_DIGEST = 8,
    WIRE_EPISODES = 9,
    WIRE_EPISODE_CLOSE = 10,
    WIRE_STATUS = 11,
    WIRE_MAP = 12,
    WIRE_MAP_PUSH = 13,
    WIRE_FLUSH = 14,
    WIRE_FORGET = 15,
    WIRE_LEASE = 16,
    WIRE_TOMBSTONES = 17,
    WIRE_DROP = 18,
    WIRE_PULL = 19,
    WIRE_NOTICE = 20,
    WIRE_TYPE_END
};

/* What a replica knows of a key. */
enum wire_state {
    WIRE_ABSENT = 0,
    WIRE_PRESENT = 1,
    WIRE_TOMBSTONE = 2,
    WIRE_VALUE_UNKNOWN = 3, /* version known and a vote, the value is damaged (R2) */
    WIRE_UNKNOWN = 4        /* no vote: an episode hides what the replica may have lost */
};

enum wire_episode_kind {
    WIRE_EPISODE_SUSPECT = 1, /* the log's tail was neither whole nor plainly torn (R3) */
    WIRE_EPISODE_ROT = 2,     /* damaged blocks (R2) */
    WIRE_EPISODE_WIPED = 3    /* the folder was made anew and readmitted */
};

/* The thresholds of the health statistics; see node/doc/health.md. */
#define KHO_STALL_MS           10000u
#define KHO_CLOCK_SKEW_MAX_MS  60000u
#define KHO_MAP_LAG_MS         2000u
#define KHO_CLOCK_SKEW_UNKNOWN INT64_MIN

/* The numbers that STATUS answers: X(name, sentence). Only ever add at the end. */
#define KHO_STATS(X)                                                                               \
    X(records, "index entries, tombstones included")                                               \
    X(tombstones, "index entries that are deletes")                                                \
    X(value_bytes, "bytes of records as written, before compression")                              \
    X(segments, "segment files")                                                                   \
    X(segment_bytes, "bytes of the log in use, in all segments")                                   \
    X(commits, "commits made durable since start")                                                 \
    X(commit_bytes, "bytes of those commits, padding included")                                    \
    X(written, "records stored since start")                                                       \
    X(reads, "records read since start")                                                           \
    X(disk_reads, "reads that went to the disk since start")                                       \
    X(cache_hits, "reads that the block cache answered since start")                               \
    X(memory_bytes, "memory in use by index, buffers and cache")                                   \
    X(memory_max, "the bound on it")                                                               \
    X(index_bytes, "memory in use by the index")                                                   \
    X(connections, "open connections")                                                             \
    X(disk_free, "free bytes of the folder's file system at the last look")                        \
    X(damaged_blocks, "damaged blocks known")                                                      \
    X(values_unknown, "index entries whose value is damaged")                                      \
    X(episodes, "open damage episodes")                                                            \
    X(episode_partitions, "partitions in which an episode is open")                                \
    X(suspect, "1 if the shard is suspect")                                                        \
    X(readonly, "1 if a disk write failed and the shard takes no more")                            \
    X(durable, "durable sequence")                                                                 \
    X(epoch, "epoch of the map")                                                                   \
    X(recovery_ms, "how long the last start read the log")                                         \
    X(refused, "requests refused since start")                                                     \
    X(sealed_bytes, "bytes of segment files that are full")                                        \
    X(dead_bytes, "bytes of those that nobody needs any more: overwritten, or padding")            \
    X(compacted_segments, "segments that compaction gave back since start")                        \
    X(compacted_in, "bytes of segments that compaction read since start")                          \
    X(compacted_out, "bytes of records that it copied, uncompressed")                              \
    X(zeroed_bytes, "bytes of zeros written into new segments since start")                        \
    X(footer_bytes, "bytes of footers written since start")                                        \
    X(scrubbed_bytes, "bytes of segments that the scrub read since start")                         \
    X(scrub_age, "seconds since the scrub read the segment that waits longest for it")             \
    X(recycled_segments, "segments whose files became new ones since start")                       \
    X(as_written, "bytes of small records that wait to be put in the order of partitions")         \
    X(disk_full, "1 if the disk has no room for a new record, not even from a repair")             \
    X(memory_full, "1 if new keys are refused for want of memory, or just were")                   \
    X(disk_low, "1 if less than the reserve is free: users' writes are refused")                   \
    X(disk_stalled_ms, "how long a disk operation has been waiting, if 10 s or more")              \
    X(writes_stalled_ms,                                                                           \
      "how long writes have waited although the disk responds, if 10 s or more")                   \
    X(clock_behind_ms, "how far the clock is behind the cluster's time, if more than 60 s")        \
    X(clock_ahead_ms, "how far the clock is ahead of the cluster's time, if more than 60 s")       \
    X(clients_refused_ms, "how long new clients have been refused, if 10 s or more")               \
    X(epochs_behind, "how many epochs the node's map is behind the cluster's")

enum wire_stat {
#define KHO_STAT_ENUM(name, sentence) STAT_##name,
    KHO_STATS(KHO_STAT_ENUM)
#undef KHO_STAT_ENUM
        STAT_COUNT
};

struct wire_hello_client {
    uint16_t protocol_min;
    uint16_t protocol_max;
    struct kho_id cluster;
    uint32_t shard;
    uint32_t flags;
    uint64_t epoch;
};

struct wire_hello_node {
    uint16_t protocol;
    uint16_t flags;
    int32_t status;
    uint32_t shard_count;
    struct kho_id cluster;
    struct kho_id incarnation;
    struct kho_id boot;
    uint64_t epoch;
    uint64_t map_hash;
    uint64_t durable;
    uint64_t wall_ms;
    uint64_t features;
};

/* A frame's head, decoded. `cluster` belongs to requests, `wall_ms` and `durable` to answers. */
struct wire_head {
    uint32_t length;
    uint8_t type;
    uint8_t flags;
    uint16_t count;
    uint64_t request;
    uint64_t epoch;
    uint64_t map_hash;
    struct kho_id cluster;
    uint64_t wall_ms;
    uint64_t durable;
    int32_t status;
};

enum {
    WIRE_PROBE_ASK = 24,
    WIRE_PROBE_ANSWER = 32,
    WIRE_STATUS_ANSWER = 8, /* of WRITE, EPISODE_CLOSE, FORGET and DROP */
    WIRE_DROPS = 8,         /* before each record of a COPY */
    WIRE_BLOCK_HEAD = 16,   /* of WRITE_BLOCKS */
    WIRE_READ_ASK = 32,
    WIRE_READ_ANSWER = 32,
    WIRE_LIST_ASK = 32,
    WIRE_LIST_HEAD = 16,
    WIRE_LIST_ENTRY = 32,
    WIRE_DIGEST_ASK = 16,
    WIRE_DIGEST_ENTRY = 64,
    WIRE_EPISODE_ENTRY = 40,
    WIRE_EPISODE_CLOSE_ASK = 16,
    WIRE_FORGET_ASK = 40,
    WIRE_TOMBSTONES_ASK = 16,
    WIRE_TOMBSTONES_ANSWER = 40,
    WIRE_DROP_ASK = 16,
    WIRE_STAT_VALUE = 8,
    WIRE_HEALTH_REPORT = 16,
    WIRE_LEASE_NAME = 40,
    WIRE_LEASE_ASK = 64,
    WIRE_LEASE_ANSWER = 48,
    WIRE_MAP_PUSH_HEAD = 24,
    WIRE_PULL_ASK = 32,       /* before the partitions */
    WIRE_PULL_COLLECTION = 4, /* behind them */
    WIRE_PULL_HEAD = 32
};

struct wire_probe_ask {
    uint32_t collection;
    uint32_t partition;
    struct key_hash hash;
};
struct wire_probe_answer {
    struct version version;
    uint8_t state; /* enum wire_state */
    uint64_t floor;
    uint64_t drops;
};
struct wire_block_head {
    uint32_t raw_len;
    uint32_t stored_len;
    uint32_t records;
};
struct wire_forget_ask {
    uint32_t collection;
    uint32_t partition;
    struct key_hash hash;
    struct version version;
    bool accepted;
};
struct wire_tombstones_ask {
    uint32_t collection;
    uint32_t partition;
    uint64_t counter;
};
struct wire_tombstones_answer {
    uint64_t count;
    uint64_t sum_low;
    uint64_t sum_high;
    uint64_t floor;
    uint64_t clean;
};
struct wire_drop_ask {
    uint32_t partition;
    uint64_t counter;
};
struct wire_read_ask {
    uint32_t collection;
    uint16_t key_len;
    uint16_t ask;
    uint32_t partition;
    struct key_hash hash;
    const uint8_t *key;
};
struct wire_read_answer {
    uint32_t index;
    int32_t status;
    uint64_t floor;
    uint64_t drops;
    uint8_t state;
    uint32_t record_len;
};
struct wire_list_ask {
    uint32_t collection;
    uint32_t partition_from;
    uint32_t partition_to;
    struct key_tag tag;
    uint8_t ask;
    uint32_t limit;
};
struct wire_list_head {
    uint32_t next_partition;
    struct key_tag next_tag;
    bool done;
};
struct wire_list_entry {
    uint32_t partition;
    struct version version;
    struct key_tag tag;
    uint8_t state;
    uint32_t record_len;
};
struct wire_digest_entry {
    uint32_t collection;
    uint32_t partition;
    uint64_t count;
    uint64_t bytes;
    uint64_t sum_low;
    uint64_t sum_high;
    uint64_t floor;
    uint64_t drops;
    uint64_t episode;
};
struct wire_health_report {
    int64_t clock_skew_ms;
    uint64_t epoch;
};
struct wire_lease_ask {
    struct kho_id holder;
    uint32_t ttl_ms;
    char name[WIRE_LEASE_NAME]; /* filled up with zeros; it may have none at the end */
};
struct wire_lease_answer {
    bool held;
    uint32_t left_ms;
    char name[WIRE_LEASE_NAME];
};
/* Where a pull has come to. */
struct wire_pull_place {
    uint64_t segment;
    uint64_t offset;
    uint64_t until; /* the last sequence that belongs to it */
};
struct wire_pull_ask {
    struct wire_pull_place from;
    uint32_t limit;
    uint32_t frame;
    /* What stands behind the WIRE_PULL_ASK bytes says: */
    bool everywhere;     /* `wanted` is 0 for all partitions */
    uint32_t collection; /* 0: all */
};
struct wire_pull_head {
    struct wire_pull_place next;
    uint32_t looked;
    bool done;
};
struct wire_episode {
    uint64_t id;
    uint32_t kind;
    uint32_t partitions;
    uint64_t epoch;
    uint64_t opened_ms;
    uint32_t first_partition;
};

#endif
