/* node_key.h: the node key, with which a node signs its attestations. */
#ifndef KHO_NODE_DAEMON_NODE_KEY_H
#define KHO_NODE_DAEMON_NODE_KEY_H

#include <security/credentials.h>

#include "node/io/datadir.h"

struct node_key {
    uint8_t secret[CREDENTIALS_NODE_SECRET_SIZE];
};

/* Reads the key of the data directory at `path`. Returns 0, or -errno with the cause and the remedy
 * in `error`, which has DATADIR_ERROR_MAX bytes. -ENOENT means that there is no key yet, and
 * -EBADMSG that the file is damaged. */
int node_key_read(const char *path, const struct datadir *datadir, struct node_key *ret_key,
                  char *error);
/* Like node_key_read(), but it creates a missing key. The directory must be locked. */
int node_key_open(const char *path, const struct datadir *datadir, struct node_key *ret_key,
                  char *error);

#endif
