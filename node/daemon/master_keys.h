/* master_keys.h: loads the node's master keys, checks them against its files, and reloads them. */
#ifndef KHO_NODE_DAEMON_MASTER_KEYS_H
#define KHO_NODE_DAEMON_MASTER_KEYS_H

#include "node/daemon/node_key.h"
#include "node/daemon/options.h"

enum { MASTER_KEYS_TEXT_MAX = 1024 }; /* the size of every `error` and `ret_text` below */

/* Reads the keys that the options name; the keyring is empty if they name none. It may block.
 * Returns the result of key_source_load(). */
int master_keys_load(const struct options *options, struct keyring *ret_keyring, char *error);
/* Checks that the keyring has the key of every envelope in the data directory, and that a node with
 * keys has no unencrypted data. It changes nothing, and a node may be running. Returns 0 or
 * KHO_EWRONGKEY. `ret_text` receives the keys in use, or the error's cause and remedy. */
int master_keys_check(const struct options *options, const struct datadir *datadir,
                      const struct keyring *keyring, char *ret_text);
/* Reads the master keys again, encrypts the node key with the first one, and replaces *keyring. It
 * may block, and logs the result. Returns false if it has kept the old keys. */
bool master_keys_reload(const struct options *options, const struct datadir *datadir,
                        const struct node_key *node_key, struct keyring *keyring);

#endif
