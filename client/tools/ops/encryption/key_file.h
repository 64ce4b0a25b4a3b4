/* key_file.h: reads and changes a file of master keys (security/key_source.h).
 *
 * The functions return 0, or a negative status that `error` describes. */
#ifndef KHO_CLIENT_TOOLS_OPS_ENCRYPTION_KEY_FILE_H
#define KHO_CLIENT_TOOLS_OPS_ENCRYPTION_KEY_FILE_H

#include <internal/security/key_source.h>

#include "client/tools/ops/base/error.h"

int key_file_read(const char *path, struct keyring *ret_keyring, struct ops_error *error);
/* Adds a new random key at the top of the file. A missing file is created with mode 0600. */
int key_file_add(const char *path, struct ops_error *error);
/* Removes every line that has this key. It refuses to remove the first key. */
int key_file_remove(const char *path, const struct cipher_key *key, struct ops_error *error);

#endif
