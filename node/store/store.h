/* store.h: the durable records of one shard, as the serving side sees them: log, index, cache,
 * manifest, episodes and map behind one door. (Rooms inside: log segment block index cache recover
 * manifest.) It knows nothing of connections and messages.
 *
 * Order and durability (R1): store_write() gives the sequence of the commit that will carry the
 * record; it is durable, visible and may be acknowledged once store_durable() has reached it. A
 * sequence is reached only when all before it are. When store_failed() is not 0, sequences not yet
 * reached never will be (R4).
 *
 * Ops go to the outbox given at creation, owner OP_OWNER_STORE; the shard routes their completions
 * to store_completed(). Asynchronous results (reads, persisted changes) come out of
 * store_next_done() after the step. */
#ifndef KHO_NODE_STORE_H
#define KHO_NODE_STORE_H

#include <proto/map.h>
#include <proto/wire.h>

#include "node/base/config.h"
#include "node/base/env.h"
#include "node/store/state/types.h"

struct store;

/* --- Life ------------------------------------------------------------------------------------- */

int store_create(const struct shard_options *options, struct shard_world *world,
                 struct store **ret_store);
void store_destroy(struct store *store);
/* shard_areas(). */
uint32_t store_areas(const struct store *store, struct io_area *ret_areas);
void store_start(struct store *store, const struct file_found *files, size_t count,
                 struct kho_now now);
enum store_phase { STORE_STARTING, STORE_READY, STORE_STOPPING, STORE_STOPPED, STORE_FAILED };
enum store_phase store_phase(const struct store *store);
void store_progress(const struct store *store, uint64_t *ret_done, uint64_t *ret_total);
void store_completed(struct store *store, struct op *op, struct kho_now now);
void store_tick(struct store *store, struct kho_now now);
/* Seals the gathering commit where one may start, starts zero-filling and idle marks. */
void store_turn_end(struct store *store, struct kho_now now);
void store_stop(struct store *store, struct kho_now now);
/* The time of a stop is up: writes that wait for memory, not for the disk, are given up. */
void store_hurry(struct store *store, struct kho_now now);
uint64_t store_deadline(const struct store *store);
/* Adds the store's part of the numbers to `stats` (STAT_COUNT of them). */
void store_stats(const struct store *store, uint64_t *stats);
/* Adds only the statistics that are health conditions (health.h), which is cheap. */
void store_health_stats(const struct store *store, uint64_t *stats);

/* --- Writing ---------------------------------------------------------------------------------- */

/* How a write counts at the thresholds of R4. */
enum store_class { STORE_USER, STORE_DELETE_OR_REPAIR };

/* True if `records` records of `bytes` bytes in all (as wire records) can be taken now without
 * -EAGAIN. The serving side asks before it accepts a frame, and stops reading the socket if not. */
bool store_room(const struct store *store, uint64_t bytes, uint32_t records);
/* A write waits for that. */
void store_room_awaited(struct store *store, struct kho_now now);

/* Takes a record whose bytes, hash, partition and rights the caller has checked. The bytes are
 * copied within the call. `drops` (copies only): the drop number that this node told before the
 * source was read. 0 with *ret_sequence (one that is reached already, if an equal or higher version
 * is durable). KHO_ECONFLICT (R6: same version, other content hash, where the hash is at hand: in a
 * commit in flight or the cache), KHO_ESTALE, KHO_EDROPPED (R7), KHO_EFULL, KHO_ENOSPACE,
 * KHO_EREADONLY, KHO_ETOOFAR (R6).
 * KHO_EBUSY: there is no memory until the large values in flight have been read or written. */
int store_write(struct store *store, uint32_t partition, struct key_hash hash,
                const struct record *record, bool copy, uint64_t drops, struct kho_now now,
                uint64_t *ret_sequence);
/* Fetches towards the cache the partition's replicas in the map, and the head of its table. */
void store_prefetch_partition(const struct store *store, uint32_t collection, uint32_t partition);
/* Fetches towards the cache what store_write() of those with status 0 will touch, of STORE_GROUP
 * entries at most. */
void store_prefetch_writes(const struct store *store, const struct store_entry *entries,
                           uint32_t count);
enum { STORE_BLOCK_RECORDS = KHO_BLOCK_RAW_MAX / (KHO_RECORD_HEAD + 1) };
/* Takes records, first-hand or copies, that came compressed together, and stores the block as it
 * came: `stored_len` bytes of LZ4 that unpack to the records of `entries` end to end, `raw_len`
 * bytes. All or nothing: true with *ret_sequence; false: something isn't taken (refused, there
 * already, one key twice), and the caller takes each record by itself. Asked for store_room()
 * before, as for store_write(). */
bool store_write_block(struct store *store, struct store_entry *entries, uint32_t count,
                       const uint8_t *stored, uint32_t stored_len, uint32_t raw_len, bool copies,
                       struct kho_now now, uint64_t *ret_sequence);
/* The sequence that will cover all that was taken so far: FLUSH waits for it. */
uint64_t store_sequence_taken(const struct store *store);
uint64_t store_durable(const struct store *store);
/* 0, or why the shard takes no more writes (KHO_EREADONLY). */
int store_failed(const struct store *store);

/* --- Reading ---------------------------------------------------------------------------------- */

/* Floor and drop number of a partition; zeros where there is none of that number. */
void store_floor(const struct store *store, uint32_t partition, uint64_t *ret_floor,
                 uint64_t *ret_drops);
/* State, version, floor and drop number of 1 to STORE_GROUP keys: what is durable and visible.
 */
void store_probe(const struct store *store, const struct wire_probe_ask *asks, uint32_t count,
                 struct wire_probe_answer *ret_answers);

/* Starts a read. True: done at once (index miss, cache hit, episode); false: it comes out of
 * store_next_done() later. Call store_read_end() in either case when its bytes are no longer
 * needed. Never fails for want of memory: a read that finds no buffer waits for one. What is begun
 * in a turn goes to the disk at its end, sorted by place, neighbours with one read. */
bool store_read(struct store *store, struct store_read *read, struct kho_now now);
/* Looks up STORE_GROUP reads at most together, and begins none. Each may be copied, and is either
 * forgotten or handed to store_read() before anything is written, completed or dropped. */
void store_look(struct store *store, struct store_read *reads, uint32_t count);
/* Does those of the reads that can be done at once, their look-ups overlapping. Bit i of the answer
 * says that reads[i] is done, and wants store_read_end(); the others have not begun. `count` is at
 * most STORE_GROUP. */
uint32_t store_read_cached(struct store *store, struct store_read *reads, uint32_t count);
void store_read_end(struct store *store, struct store_read *read);
/* Keeps the bytes of a read's record, one too large to be packed with others, beyond
 * store_read_end(), until store_kept_end(). NULL: its memory is needed for other reads soon. */
void *store_read_keep(struct store *store, const struct store_read *read);
void store_kept_end(struct store *store, void *kept);
/* Reads that wait for a buffer or the disk: for tests. */
uint32_t store_reads_pending(const struct store *store);

/* The first entry of (collection, partition) at or after `from`, in order of tags. False: none.
 * record_len is that of the record without its key: the index doesn't know keys. */
bool store_next(const struct store *store, uint32_t collection, uint32_t partition,
                struct key_tag from, struct wire_list_entry *ret_entry);

/* Digest, floor and drop number of one table. False, zeros but for floor and drops: no records. */
bool store_digest(const struct store *store, uint32_t collection, uint32_t partition,
                  struct wire_digest_entry *ret_digest);
/* As index_collections(). */
uint32_t store_collections(const struct store *store, uint32_t partition, uint32_t *ret_ids,
                           uint32_t max);

/* --- Pulling ---------------------------------------------------------------------------------- */

/* Small records of many partitions in the order of the disk (pull.h). One pull at a time.
 * `wanted`: a byte a partition as in PULL (wire.h), lent until store_pull_end(). 0; KHO_EBUSY:
 * another one is under way; -ENOMEM. */
int store_pull(struct store *store, void *owner, const struct wire_pull_ask *ask,
               const uint8_t *wanted);
/* *units: records that may still be looked at in this turn. */
enum store_pulled store_pull_next(struct store *store, uint32_t *units,
                                  struct store_pulled_block *ret_block);
/* Where the page has come to. */
void store_pull_place(const struct store *store, struct wire_pull_head *ret_head);
/* Ends the pull of that owner, if there is one. */
void store_pull_end(struct store *store, const void *owner, struct kho_now now);

/* --- Episodes (R2, R3) ------------------------------------------------------------------------ */

/* An episode is open in the partition: reads and stamps of what it may hide are no votes. The id,
 * or 0. A suspect shard (R3) isn't reported here but by store_suspect(): its answers are given,
 * flagged. */
uint64_t store_episode_of(const struct store *store, uint32_t partition);
bool store_suspect(const struct store *store);
/* How many are open, each kind; at most `max` are written. */
uint32_t store_episodes(const struct store *store, struct wire_episode *ret, uint32_t max);
/* Closes one partition of an episode under the map's epoch. 0: persisting began, and
 * store_next_done() tells its end; KHO_EEPISODE: opened in this epoch or later; -ENOENT. */
int store_episode_close(struct store *store, uint64_t id, uint32_t partition, void *owner,
                        uint64_t context);

/* Gives up a version that a repair found on this replica only, without its value: fewer than W
 * replicas have it, so it was never acknowledged, and nobody can give what it stood for. The
 * partition hides until its episodes are closed (store_episode_of()), since what was there before
 * that version isn't known any more. 0; -ENOENT: another version, or its value, is there;
 * KHO_EBUSY: a write of the key is in flight; KHO_EEPISODE: no episode is open in the partition, or
 * one that began in the map's epoch, so that the version may have been acknowledged under it;
 * KHO_EFULL; KHO_EREADONLY. */
int store_forget(struct store *store, uint32_t collection, uint32_t partition, struct key_hash hash,
                 struct version version, struct kho_now now);

/* --- Tombstones (R7) -------------------------------------------------------------------------- */

/* The tombstones of a table at or below `counter` (0: they aren't looked at), and how far the
 * partition has come with dropping them. One sweep over the table, where it has any. */
void store_tombstones(const struct store *store, uint32_t collection, uint32_t partition,
                      uint64_t counter, struct kho_now now,
                      struct wire_tombstones_answer *ret_answer);
/* Drops the partition's tombstones at or below `counter`, in all collections: who asks has shown
 * that all replicas have them, and nothing older, or that one has dropped them. 0, also where there
 * is none any more; KHO_EMALFORMED: above the map's floor; KHO_ENOTPURGEABLE: the counter is too
 * recent, or a tombstone may shadow an older version in this log; KHO_ENOMAP; KHO_ESTOPPING. */
int store_drop(struct store *store, uint32_t partition, uint64_t counter, struct kho_now now);

/* --- The map (R5) ----------------------------------------------------------------------------- */

/* The map in force (the newest durable one), or NULL. */
const struct map *store_map(const struct store *store);
/* This node's index in it, or -1. */
int store_map_self(const struct store *store);
/* Checks and persists a decided map (the bytes are copied), then puts it in force: a new
 * incarnation that the map readmitted opens its WIPED episode first; data of partitions that this
 * node holds from before its `since` is discarded. 0: begun, store_next_done() tells its end;
 * KHO_EEPOCHOLD: not newer (equal epoch and hash: 0 and done at once, *ret_done true); KHO_EMAP;
 * KHO_ECLUSTER; KHO_EINCARNATION: the map doesn't name this folder; KHO_EBUSY: another is being
 * persisted. */
int store_map_set(struct store *store, const uint8_t *bytes, size_t length, void *owner,
                  uint64_t context, struct kho_now now, bool *ret_done);

/* --- What was finished ------------------------------------------------------------------------ */

enum store_done_kind { STORE_DONE_READ = 1, STORE_DONE_EPISODE, STORE_DONE_MAP, STORE_DONE_PULL };
struct store_done {
    enum store_done_kind kind;
    struct store_read *read; /* READ */
    void *owner;             /* EPISODE, MAP, PULL */
    uint64_t context;
    int status;
};
bool store_next_done(struct store *store, struct store_done *ret_done);

#endif
