/* replay.h: reads the log at startup, and distinguishes torn writes from corruption (R3).
 *
 * First, a prescan reads the commit headers of the unsealed segments to find the highest sequence
 * that is known to be durable. Then the log is replayed in order. Between its sealed segments and
 * its tail come the cold segments (cold.h), each of which is a chain of its own, and durable up to
 * its end. Of two identical records, the index keeps the later one, so this order preserves the
 * copies of an interrupted compaction.
 *
 * Valid footers are loaded into the index. Commits that no valid footer covers are verified, and
 * their records are inserted into the index and into the pending footer
 * (store_state.pending_footer), which is the next footer that the log will write.
 *
 * A missing or invalid commit at or below the durable sequence is corruption. It is recorded in the
 * manifest and gets a damage marker, and the log is not truncated. Above that sequence, the first
 * incomplete commit ends the log. If it is clearly a torn write, it is simply dropped. Otherwise
 * the shard becomes suspect, which means that its responses do not count as votes until a repair.
 *
 * The sequence in the manifest's checkpoint is also known to be durable, so a log that ends below
 * it is damaged. Damage to bytes that hold no record (a segment header, a footer, padding, the
 * checkpoint itself) makes the shard suspect. Each damaged range is recorded in the manifest, so
 * that it does not create another damage marker at the next start. */
#ifndef KHO_NODE_STORE_RECOVERY_REPLAY_H
#define KHO_NODE_STORE_RECOVERY_REPLAY_H

#include "node/store/recovery/footer_load.h"
#include "node/store/recovery/readahead.h"

enum replay_pass : uint8_t {
    REPLAY_PRESCAN,
    REPLAY_SEALED,
    REPLAY_COLD,
    REPLAY_TAIL,
    REPLAY_FINISHED
};

struct replay {
    struct store_state *shared;
    struct readahead readahead;
    struct index_load index_load;
    struct footer_load footer_load;
    enum replay_pass pass;
    uint32_t slot;
    struct identity identity; /* the identity that the current segment's headers must have */
    uint8_t step;             /* progress within the current segment (SLOT_*) */
    /* Index in footer_load.ranges of the next range that a valid footer covers. The blocks are read
     * up to its start. */
    uint32_t range;
    uint64_t end;               /* end of the log in the current segment */
    uint64_t position, limit;   /* current offset and end of the blocks being read */
    uint64_t durable;           /* highest sequence known to be durable */
    uint64_t highest_sequence;  /* highest sequence that may have been used */
    uint64_t expected_sequence; /* the sequence that the next commit must have */
    struct kho_id predecessor;  /* header checksum of the last accepted commit */
    /* Where the log goes on after the cold segments. */
    struct replay_bookmark {
        uint32_t slot;
        uint64_t durable, highest_sequence, expected_sequence;
        struct kho_id predecessor;
    } log;
    uint64_t gap_start; /* start of the current run of bytes that are not a commit, or UINT64_MAX */
    bool gap_has_data;  /* the gap contains non-zero bytes */
    bool gap_has_footer; /* the gap contains a footer, whose commits are therefore missing */
    uint32_t pending_footer_slot; /* slot of the segment that the pending footer belongs to */
    bool adding_to_footer;        /* the current commit's records are added to the pending footer */
    bool truncated;               /* the log has ended; later segments are sealed or unused */
    bool segment_missing; /* an unsealed segment is missing, so the end of the log is unknown */
    bool end_unknown;     /* the end of the log is damaged, and therefore unknown */
    bool suspect;         /* new damage was found in bytes that hold no record */
    bool ends_with_empty_commit; /* the last commit is an empty commit */
    uint8_t *scratch;            /* BLOCK_RAW_MAX bytes for decompression */
    uint32_t new_losses;         /* number of new losses found by this replay */
    uint64_t total_bytes;
    struct kho_now now;
};

static inline struct segment *replay_segment(const struct replay *replay, uint32_t slot)
{
    return manifest_segment(&replay->shared->manifest, slot);
}

int replay_init(struct replay *replay, struct store_state *shared);
void replay_fini(struct replay *replay);
void replay_start(struct replay *replay, struct kho_now now);
/* Reports a segment file that holds data but is not in the manifest. The manifest may then be an
 * old copy, so the shard gets a damage marker. Call it before replay_run(). Returns 0, or -ENOMEM
 * if no damage marker can be created. */
int replay_unlisted(struct replay *replay, uint64_t segment, struct kho_now now);
/* Continues the replay. Returns 1 while it waits for a read, 0 when done, or a fatal error. */
int replay_run(struct replay *replay, struct kho_now now);

#endif
