/* node_key.h: the node key, with which a node signs attestations, audit blocks and erasure
 * statements.
 *
 * `path` is that of the data directory, and `keyring` must not be empty. The
 * functions with `error`, which has DATADIR_ERROR_MAX bytes, return 0, or a negative number with
 * the cause and any known remedy. */
#ifndef KHO_NODE_DAEMON_NODE_KEY_H
#define KHO_NODE_DAEMON_NODE_KEY_H

#include <internal/proto/cipher.h>
#include <internal/security/credentials.h>

#include "node/io/datadir.h"

struct node_key {
    uint8_t secret[CREDENTIALS_NODE_SECRET_SIZE];
};

/* Finds the id of the master key that encrypts the node key's file. Returns 1 or -errno. */
int node_key_master_id(const struct datadir *datadir, struct kho_id *ret_id);
/* Reads the key. -ENOENT means that there is none yet, -EBADMSG that the file is damaged, and
 * KHO_EWRONGKEY that the keyring lacks its master key. */
int node_key_read(const char *path, const struct datadir *datadir, const struct keyring *keyring,
                  struct node_key *ret_key, char *error);
/* Stores the node key durably, encrypted with the first master key. Lock the directory first. */
int node_key_store(const char *path, const struct datadir *datadir, const struct keyring *keyring,
                   const struct node_key *key, char *error);
/* Like node_key_read(), but it creates a missing key, and re-encrypts the file if it does not use
 * the first master key. The directory must be locked. */
int node_key_open(const char *path, const struct datadir *datadir, const struct keyring *keyring,
                  struct node_key *ret_key, char *error);

#endif
