/* mailbox.h: communication between the shard threads of a node: one mailbox per shard, the newest
 * cluster map, the credentials, the master keys, and the state of each shard.
 *
 * Every function may be called from any thread. None is on the path of a request: a socket is
 * handed over once, maps change rarely, and a step only loads the epochs without a lock. A shard
 * polls its eventfd with its I/O engine, and reads its mailbox when the eventfd is readable. */
#ifndef KHO_NODE_IO_MAILBOX_H
#define KHO_NODE_IO_MAILBOX_H

#include <internal/proto/map.h>
#include <internal/proto/wire.h>
#include <internal/security/tls_connection.h>

#include "node/base/shard_options.h"

struct mailboxes;

enum mailbox_state { MAILBOX_STARTING, MAILBOX_SERVING, MAILBOX_ENDED };

struct mailbox_commands {
    bool accept; /* all shards are serving, so this shard must start accepting connections */
    bool stop;
    bool new_keys; /* the shard must switch to mailbox_keyring() */
    bool tune;     /* the shard must apply `tuning` */
    struct shard_tuning tuning;
};

/* A socket whose HELLO has arrived. Its holder owns `fd` and `tls`. */
struct arrival {
    int fd;
    struct tls *tls; /* NULL for plaintext; else its handshake is complete */
    int refusal;     /* 0, or the status with which to refuse the socket */
    struct wire_hello_client hello;
};

/* Creates the mailboxes, and copies `keyring`. Returns 0, -ENOMEM, or the -errno of eventfd(). */
int mailbox_create(uint32_t shards, const struct keyring *keyring,
                   struct mailboxes **ret_mailboxes);
/* Frees the mailboxes, and closes the sockets that are still in them. NULL is allowed. */
void mailbox_destroy(struct mailboxes *mailboxes);
uint32_t mailbox_shards(const struct mailboxes *mailboxes);

/* --- Messages --------------------------------------------------------------------------------- */

/* Returns the shard's eventfd. It is readable if a message is waiting; an 8-byte read resets it. */
int mailbox_eventfd(const struct mailboxes *mailboxes, uint32_t shard);
/* Copies the pending commands to *ret_commands. The stop command stays set; the others are
 * delivered only once. */
void mailbox_collect(struct mailboxes *mailboxes, uint32_t shard,
                     struct mailbox_commands *ret_commands);
/* Takes the next socket that was handed to this shard. The caller then owns it. Returns false if
 * there is none. */
bool mailbox_next_socket(struct mailboxes *mailboxes, uint32_t shard, struct arrival *ret_arrival);
/* Hands a socket to the shard. Returns false if the shard has ended or there is no memory; the
 * caller then still owns it. */
bool mailbox_hand_over(struct mailboxes *mailboxes, uint32_t shard, const struct arrival *arrival);
void mailbox_send_accept(struct mailboxes *mailboxes, uint32_t shard);
void mailbox_send_stop(struct mailboxes *mailboxes);
/* Sends new options to all shards. They replace any that a shard has not collected yet. */
void mailbox_send_tuning(struct mailboxes *mailboxes, const struct shard_tuning *tuning);

/* --- The cluster map -------------------------------------------------------------------------- */

/* These return the highest and the lowest epoch of the shards' durable maps; 0 means no map. They
 * take no lock. A stale value is harmless, because each change also signals the eventfds. */
uint64_t mailbox_epoch_newest(const struct mailboxes *mailboxes);
uint64_t mailbox_epoch_lowest(const struct mailboxes *mailboxes);
/* Publishes the shard's current map to the other shards. `received` is false for a map that was
 * loaded at startup. If it is true and the map is the node's newest, the changes are logged.
 * Returns false if there is no memory; the caller must then try again. */
bool mailbox_publish_map(struct mailboxes *mailboxes, uint32_t shard, const struct map *map,
                         bool received);
/* Returns a copy of the newest map, which the caller must free, or NULL if there is no map or no
 * memory. */
uint8_t *mailbox_map_copy(struct mailboxes *mailboxes, size_t *ret_length);

/* --- TLS -------------------------------------------------------------------------------------- */

/* Replaces the node's credentials, clears certificate_rejected, and wakes all shards. It takes its
 * own reference. */
void mailbox_publish_credentials(struct mailboxes *mailboxes, struct credentials *credentials);
/* Returns a new reference to the node's credentials, or NULL if it has none. */
struct credentials *mailbox_credentials(struct mailboxes *mailboxes);
/* These access the statistics certificate_rejected and handshakes_failed without a lock. */
void mailbox_reject_certificate(struct mailboxes *mailboxes);
bool mailbox_certificate_rejected(const struct mailboxes *mailboxes);
void mailbox_count_failed_handshake(struct mailboxes *mailboxes);
uint64_t mailbox_failed_handshakes(const struct mailboxes *mailboxes);

/* --- Encryption ------------------------------------------------------------------------------- */

/* Replaces the node's master keys with a copy, and sends the command new_keys to all shards. */
void mailbox_publish_keyring(struct mailboxes *mailboxes, const struct keyring *keyring);
/* Copies the master keys, if the node is encrypted. The caller must wipe the copy. */
void mailbox_keyring(struct mailboxes *mailboxes, struct keyring *ret_keyring);

/* --- Shard states ----------------------------------------------------------------------------- */

/* Returns an eventfd that signals that a shard has reported a state. An 8-byte read resets it. */
int mailbox_state_eventfd(const struct mailboxes *mailboxes);
/* Reports a shard's new state. With MAILBOX_SERVING, `records` is the number of recovered records.
 * With MAILBOX_ENDED, `result` is the thread's enum loop_exit. */
void mailbox_report_state(struct mailboxes *mailboxes, uint32_t shard, enum mailbox_state state,
                          uint64_t records, int result);
/* Reports that a shard or its thread has become unhealthy, or healthy again. Each caller must
 * alternate between the two. Once none is unhealthy, this logs that the node is healthy. */
void mailbox_report_health(struct mailboxes *mailboxes, bool healthy);
struct mailbox_summary {
    uint32_t serving; /* shards that have reached MAILBOX_SERVING, even if they ended later */
    uint32_t ended;
    uint64_t records;
    int result; /* the enum loop_exit of the first shard that failed, else 0 */
};
void mailbox_summary(struct mailboxes *mailboxes, struct mailbox_summary *ret_summary);

#endif
