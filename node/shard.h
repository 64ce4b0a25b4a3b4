/* shard.h: the interface of the node's core, which implements one shard as a state machine.
 *
 * The core makes no system calls, reads no clock, starts no threads and does no I/O. The driver
 * passes in the inputs (the shard_* calls that take `now`), calls shard_step_end(), and drains the
 * ops and the log events. It then sleeps until an op completes or shard_deadline() passes. One step
 * is:
 *
 *      shard_completed(), shard_accepted(), shard_received(), shard_disconnected()
 *      shard_tick()                      if the deadline has passed
 *      shard_step_end()                  seals commits and gathers responses into sends
 *      while ((op = shard_next_op()))    execute the op
 *      while (shard_next_event(&event))  log the event
 *
 * Input calls must not be nested. The shard allocates at most options.memory_max from the heap.
 * Buffers for file I/O are aligned to options.alignment. */
#ifndef KHO_NODE_SHARD_H
#define KHO_NODE_SHARD_H

#include <internal/base/base.h>
#include <internal/proto/map.h>
#include <internal/proto/wire.h>

#include "node/base/op.h"
#include "node/base/shard_options.h"

struct shard;

/* A shard with a certificate needs this much more memory than one without, for its audit log. */
enum { SHARD_AUDIT_MEMORY = 5 << 20 };

enum shard_phase {
    SHARD_STARTING, /* recovery is running; connections are refused */
    SHARD_SERVING,
    SHARD_STOPPING,
    SHARD_STOPPED, /* all ops have completed; the shard may be destroyed */
    SHARD_FAILED   /* the shard cannot start; its log events give the reason */
};

/* Creates a shard. Returns 0, -ENOMEM, or -EINVAL if an option is out of range. */
int shard_create(const struct shard_options *options, struct shard **ret_shard);
/* Frees the shard. NULL is allowed. A call in a phase other than SHARD_STOPPED or SHARD_FAILED acts
 * like a crash. Except in SHARD_STOPPED, ops may still be in flight, and the caller must ensure
 * that no op's buffer is accessed afterwards. */
void shard_destroy(struct shard *shard);
/* Returns how many more keys fit into the shard's memory. The shard need not have started. */
uint64_t shard_key_room(const struct shard *shard);

/* Reads the master key's id from the contents of the file "audit-state". Returns 1 and sets *ret_id
 * on success. The errors are KHO_EMALFORMED, KHO_ECHECKSUM and KHO_EVERSION. */
int shard_audit_key_id(const uint8_t *bytes, size_t len, struct kho_id *ret_id);

/* Stores the buffers that most file reads and writes use in `ret_areas`, so that a driver can
 * register them with the kernel. Returns their number, at most IO_AREAS_MAX. */
uint32_t shard_areas(const struct shard *shard, struct io_area *ret_areas);

/* Starts recovery. `files` lists the shard's directory, including temporary files. It is borrowed
 * for the call. */
void shard_start(struct shard *shard, const struct file_found *files, size_t count,
                 struct kho_now now);
enum shard_phase shard_phase(const struct shard *shard);
/* Reports the progress of recovery: the bytes read so far, and the total to read. */
void shard_progress(const struct shard *shard, uint64_t *ret_done, uint64_t *ret_total);

/* Passes in a new connection. The driver has read the HELLO and no further bytes, and decoded it
 * with wire_hello_client_decode(). `conn` is below options.connections_max. The shard always
 * responds to the HELLO, and closes the connection if it refuses it. `peer` is the client's
 * verified identity, or NULL if it does not use TLS. It is borrowed for the call. */
void shard_accepted(struct shard *shard, int32_t conn, const struct wire_hello_client *hello,
                    const struct principal *peer, struct kho_now now);
/* Reports that the connection's socket has bytes. The driver leaves them there until
 * shard_next_readable() returns the connection. A repeated report has no effect. */
void shard_readable(struct shard *shard, int32_t conn, struct kho_now now);
/* Returns the connection whose socket the driver should read next, once, or -1 if there is none.
 * The driver skips one that it has been told not to read (OP_RECEIVE). If the work takes long, it
 * should end the step first, so that the responses do not wait for all the other sockets. */
int32_t shard_next_readable(struct shard *shard, struct kho_now now);
/* Returns how many sockets the driver should read at most in this step. */
uint32_t shard_reads_max(const struct shard *shard);
/* Returns how many bytes the driver should read from the connection at most: 256 KiB, or less while
 * memory or CPU time is short. A driver that reads more wastes memory, but does no other harm. */
size_t shard_receive_max(struct shard *shard, int32_t conn);
/* Passes in at most 256 KiB of received bytes, which are borrowed for the call. */
void shard_received(struct shard *shard, int32_t conn, const uint8_t *bytes, size_t len,
                    struct kho_now now);
/* Reports that the client closed the connection or that it failed. The shard then issues
 * OP_CLOSE. */
void shard_disconnected(struct shard *shard, int32_t conn, struct kho_now now);
void shard_completed(struct shard *shard, struct op *op, struct kho_now now);
void shard_tick(struct shard *shard, struct kho_now now);
void shard_step_end(struct shard *shard, struct kho_now now);
/* Starts a clean shutdown. The shard refuses new requests, completes those in flight, ends the log
 * with an empty commit, and closes its files and connections. */
void shard_stop(struct shard *shard, struct kho_now now);
/* Changes options, in any phase. A rate of 0 takes effect once the segment that is being compacted
 * is finished; everything else takes effect in this step. */
void shard_tune(struct shard *shard, const struct shard_tuning *tuning);
/* Replaces options.crypto after a reload. The shard must have been created with one. The old object
 * is not used after the call. */
void shard_set_crypto(struct shard *shard, const struct crypto *crypto);
/* Returns true if the shard has a certificate and master keys. */
bool shard_secured(const struct shard *shard);
/* Replaces the master keys of an encrypted shard; `keyring` is copied and must not be empty. The
 * shard then encrypts its stored data keys with the first master key. The statistic old_key_files
 * counts the files that may still need an older one. */
void shard_set_keyring(struct shard *shard, const struct keyring *keyring);
/* Finds the master key that the file "manifest" needs, given its contents. Returns 1 and sets
 * *ret_id if the file is encrypted, and returns 0 if it is not. The errors are KHO_EMALFORMED,
 * KHO_ECHECKSUM and KHO_EVERSION; no key could open such a file. */
int shard_manifest_key_id(const uint8_t *bytes, size_t len, struct kho_id *ret_id);
/* Sets the statistics that only the driver knows. They describe the whole node, and clients add up
 * the values of all shards, so the driver calls this for only one shard. */
void shard_report_tls(struct shard *shard, const struct shard_tls_stats *stats);
/* Tells a serving shard that another program has deleted, truncated or replaced a file. The shard
 * writes what it still has to new files, for which the driver must keep repeating the call. Returns
 * false if the shard does not need the file, or has nothing of it to save. */
bool shard_file_lost(struct shard *shard, struct file_name name);
/* Reports that a step has taken `step_ns`, for which new requests had to wait.
 * The shard shortens its steps if they take long, and reports a lasting overload. */
void shard_report_work(struct shard *shard, uint64_t step_ns);
/* Sets the number of lost files that the shard still needs. */
void shard_report_files_lost(struct shard *shard, uint32_t count);

/* Adopts the current map of another shard of this node. The bytes are copied, then checked,
 * persisted and installed like a pushed map. Returns 0 if that has started or the map is already
 * current. Otherwise it returns an error of store_map_set() and changes nothing. */
int shard_map_set(struct shard *shard, const uint8_t *bytes, size_t length, struct kho_now now);
/* Reports that all shards of the node use the map of `epoch`, or that the wait for them has timed
 * out. The shard then responds to the MAP_PUSH requests up to that epoch. A node with one shard
 * need not call this. */
void shard_map_propagated(struct shard *shard, uint64_t epoch, struct kho_now now);
/* Returns the current map, or NULL. It is valid until the driver passes in the next input. */
const struct map *shard_map(const struct shard *shard);
/* Returns the epoch of the current map, or 0. */
uint64_t shard_epoch(const struct shard *shard);

/* Removes the next op from the outbox and returns it, or returns NULL. */
struct op *shard_next_op(struct shard *shard);
bool shard_next_event(struct shard *shard, struct event *ret_event);
/* Returns the monotonic time in ns at which shard_tick() is due, or UINT64_MAX. */
uint64_t shard_deadline(const struct shard *shard);

/* Fills in the node's HELLO. The driver uses it to refuse a socket, and tests use it too. */
void shard_hello(const struct shard *shard, struct kho_now now, struct wire_hello_node *ret_hello);
/* Returns true if no health condition (health.h) was active at the shard's last check. */
bool shard_healthy(const struct shard *shard);
uint64_t shard_stat(const struct shard *shard, enum wire_stat stat);
/* Returns the shard's server (rpc/context.h), so that tests can check its invariants. */
const struct server *shard_server(const struct shard *shard);

#endif
