/* passphrase.h: private keys that are encrypted with a passphrase, as PKCS#8 (RFC 5958).
 *
 * The keys of one directory share a passphrase. The process asks for it at most once, and remembers
 * it until it exits. Any thread may call these functions after passphrase_init(). */
#ifndef KHO_CLIENT_TOOLS_OPS_PKI_PASSPHRASE_H
#define KHO_CLIENT_TOOLS_OPS_PKI_PASSPHRASE_H

#include <stdbool.h>
#include <stdio.h>

#include <openssl/evp.h>

#include "client/tools/ops/base/error.h"

enum { PASSPHRASE_SIZE = 1024 };

/* Gets the passphrase of the key file `path`, or a new one for it, which is not empty. Returns
 * NULL, or a static text with the cause of a failure and its remedy. */
typedef const char *passphrase_ask_fn(const char *path, bool is_new,
                                      char ret_passphrase[PASSPHRASE_SIZE]);
/* Lets the whole process read encrypted keys. Call it before any thread is started. */
void passphrase_init(passphrase_ask_fn *ask);

/* One of these two precedes the writing of the key file `path`, whose directory must exist. The
 * first asks for a new passphrase. The second asks for the present one, if the file has any, and
 * checks it. They return 0, or a negative status with `error` filled in. */
int passphrase_choose(const char *path, struct ops_error *error);
int passphrase_keep(const char *path, struct ops_error *error);

/* Writes a key to `out`, which will become the file `path`. It is encrypted if the process has
 * asked for that directory's passphrase. Returns false on failure. */
bool passphrase_write_key(const char *path, const EVP_PKEY *key, FILE *out);

#endif
