/* key_file.c: changes a file of master keys.
 *
 * A change locks the temporary file of atomic_file.h, and only then reads the old keys, so two
 * commands cannot lose each other's key. It keeps all other lines as they are.
 *
 * Failure: a file that a node would refuse is not changed. */
#include "client/tools/ops/encryption/key_file.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <openssl/rand.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/escape.h"

enum { KEY_LINE_SIZE = 2 * CIPHER_KEY_SIZE + 1 };

/* All secrets of one change, which are wiped together. */
struct change {
    const struct cipher_key *removed; /* the key to remove; NULL if a key is added */
    struct ops_error *error;
    struct keyring old;
    struct cipher_key key;
    size_t len;
    char text[KEY_LINE_SIZE + KEY_SOURCE_TEXT_MAX];
};

int key_file_read(const char *path, struct keyring *ret_keyring, struct ops_error *error)
{
    char problem[KEY_SOURCE_ERROR_SIZE];
    int status = key_source_load(&(struct key_source){.file = path}, ret_keyring, problem);
    return status == 0 ? 0 : ops_fail(error, status, "%s", problem);
}

static int write_error(const char *path, int status, struct ops_error *error)
{
    return ops_fail(error, status, "cannot change the key file %s: %s", path,
                    status == -EBUSY ? "another program is writing it" : strerror(-status));
}

/* Reads the file's keys into change->old. When a key is added, a missing file counts as empty. */
static int old_keys_read(const char *path, struct change *change)
{
    struct stat info;
    change->old.count = 0;
    return lstat(path, &info) != 0 && errno == ENOENT && change->removed == NULL
               ? 0
               : key_file_read(path, &change->old, change->error);
}

static int new_key_append(struct change *change)
{
    if (RAND_priv_bytes(change->key.bytes, sizeof change->key.bytes) != 1)
        return -EIO;
    hex_encode(change->key.bytes, sizeof change->key.bytes, change->text);
    change->text[KEY_LINE_SIZE - 1] = '\n';
    change->len = KEY_LINE_SIZE;
    return 0;
}

/* Appends the lines of the file, except those with the key that is removed. */
static int old_lines_append(const char *path, struct change *change)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    char *line = change->text + change->len;
    ssize_t len = read(fd, line, KEY_SOURCE_TEXT_MAX);
    int status = len < 0 ? -errno : 0;
    close(fd);

    /* The lines are filtered in place, so that no further copy of the keys needs to be wiped. */
    for (size_t left = len < 0 ? 0 : (size_t)len, line_len; left > 0; left -= line_len) {
        const char *end = memchr(line, '\n', left);
        line_len = end != NULL ? (size_t)(end - line) + 1 : left;
        if (change->removed == NULL || key_source_parse_line(line, line_len, &change->key) != 1 ||
            CRYPTO_memcmp(&change->key, change->removed, sizeof change->key) != 0) {
            memmove(change->text + change->len, line, line_len);
            change->len += line_len;
        }
        line += line_len;
    }

    /* The new key must not make the file longer than its readers accept. */
    return status == 0 && change->len > KEY_SOURCE_TEXT_MAX ? -EFBIG : status;
}

/* Checks the change against the old keys, and writes the new text. */
static int text_write(const char *path, struct change *change, FILE *out)
{
    int status = old_keys_read(path, change);
    if (status != 0)
        return status;

    if (change->removed == NULL && change->old.count == KEYRING_KEYS_MAX)
        return ops_fail(change->error, -E2BIG,
                        "%s already has %u keys; remove an unused one with 'kho key rm'", path,
                        KEYRING_KEYS_MAX);
    if (change->removed != NULL &&
        CRYPTO_memcmp(&change->old.keys[0].key, change->removed, sizeof *change->removed) == 0)
        return ops_fail(
            change->error, OPS_EUSAGE,
            "%08x is the current key of %s; add a new one with 'kho key add', and remove "
            "this one when nothing needs it",
            key_id_short(&change->old.keys[0].id), path);

    /* The new key goes first, because the first key of the file is the current one. */
    if (change->removed == NULL)
        status = new_key_append(change);
    if (status == 0 && change->old.count > 0)
        status = old_lines_append(path, change);

    setbuf(out, NULL); /* A buffer would keep a copy of the keys. */
    if (status == 0 && fwrite(change->text, 1, change->len, out) != change->len)
        status = -errno;
    return status == 0 ? 0 : write_error(path, status, change->error);
}

static int change_apply(const char *path, struct change *change)
{
    struct atomic_file file;
    /* Read the keys before locking too: this rejects a pipe or a device before it is opened. */
    int status = old_keys_read(path, change);
    if (status != 0)
        return status;

    status = atomic_file_open(&file, path);
    if (status != 0)
        return write_error(path, status, change->error);
    status = text_write(path, change, file.out);
    if (status != 0)
        return atomic_file_close(&file, status);

    status = atomic_file_close(&file, 0);
    return status == 0 ? 0 : write_error(path, status, change->error);
}

static int change_run(const char *path, const struct cipher_key *removed, struct ops_error *error)
{
    struct change change = {.removed = removed, .error = error};
    int status = change_apply(path, &change);
    OPENSSL_cleanse(&change, sizeof change);
    return status;
}

int key_file_add(const char *path, struct ops_error *error)
{
    return change_run(path, NULL, error);
}

int key_file_remove(const char *path, const struct cipher_key *key, struct ops_error *error)
{
    /* Without a key, the change would add one. */
    KHO_ASSERT(key != NULL);
    return change_run(path, key, error);
}
