/* access_keys.h: the file of access keys, which admit callers to the gateway.
 *
 *     NAME SECRET [buckets=BUCKET,...] [only=read|create]
 *
 * White space separates the words. Empty lines, and lines that start with '#', are ignored. Only
 * the file's owner may write it, and only its owner and its group may read it. No message quotes
 * the file, because a misplaced word could be a secret. */
#ifndef KHO_CLIENT_TOOLS_S3_ACCESS_KEYS_H
#define KHO_CLIENT_TOOLS_S3_ACCESS_KEYS_H

#include <pthread.h>

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/file_stamp.h"
#include "client/tools/s3/protocol/signature.h"

enum { ACCESS_KEY_NAME_MAX = 64, ACCESS_KEY_SECRET_MIN = 16 };

struct access_key {
    char name[ACCESS_KEY_NAME_MAX + 1];
    int line; /* in the file */
    struct s3_credential credential;
};

struct access_keys {
    const char *path;
    struct file_stamp stamp;
    pthread_mutex_t lock;    /* protects the members below */
    struct access_key *keys; /* sorted by name */
    size_t count;
};

/* Reads the file, whose path is borrowed. Returns 0 or OPS_EUSAGE. */
int access_keys_init(struct access_keys *keys, const char *path, struct ops_error *error);
void access_keys_fini(struct access_keys *keys);
/* Reads the file again if it has changed or `always` is set, and logs the result. Only the keys of
 * its valid lines stay in use, so that a mistake cannot defeat a revocation. Only the thread that
 * has called access_keys_init() may call this. */
void access_keys_reload(struct access_keys *keys, bool always);
/* An s3_credential_cb for any thread. `arg` is the struct access_keys. */
bool access_keys_find(const char *name, struct s3_credential *ret_credential, void *arg);

/* Durably appends a key with a random secret to a file, which it creates if necessary. `buckets`
 * and `only` are its limits, or NULL. Returns 0, OPS_EUSAGE or -errno. */
int access_keys_add(const char *path, const char *name, const char *buckets, const char *only,
                    struct access_key *ret_key, struct ops_error *error);

#endif
