/* key_form.h: a UUID that a person writes can name two keys: its text, and its 16 bytes. Every
 * command finds the second form here, so that one argument names the same records in all. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_KEY_FORM_H
#define KHO_CLIENT_TOOLS_OPS_BASE_KEY_FORM_H

#include "client/tools/ops/base/escape.h"

/* Returns true if `key` is the text of a UUID, and stores its 16 bytes.
 *
 * If the key names a group, `separator` is that of the collection, and otherwise it is -1. Bytes
 * that contain the separator would select somebody else's group, so the result is then false. */
bool key_binary_form(const void *key, size_t key_len, int separator, uint8_t ret_bytes[UUID_SIZE]);
/* Returns true if `key` is the text of a UUID whose bytes contain the separator, and stores them.
 * They name no group, but `kho put` stores the UUID's own record under them, so a command for the
 * group must also take that *stray key*. */
bool key_stray_form(const void *key, size_t key_len, int separator, uint8_t ret_bytes[UUID_SIZE]);

#endif
