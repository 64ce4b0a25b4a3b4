/* node_key.c: the file DIR/node-key.
 *
 * The first initialisation or start with a master key creates the key. It writes a temporary file
 * with mode 0600, syncs and renames it, and syncs the directory. Only then can a client learn the
 * key's id, so a crash cannot lose a key that a map names.
 *
 *   off len field
 *     0   8 magic "khoKEY02"
 *     8  96 an envelope (cipher.h) with the private key; its associated data is the magic
 *   104   8 the XXH3-64 of the preceding bytes
 *
 * Any 32 bytes are a valid key, so only the checksum can reveal damage. A damaged file is never
 * replaced silently, because the cluster would not recognise the new key. */
#include "node/daemon/node_key.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/rand.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/program/logger.h>
#include <internal/security/openssl_cipher.h>

#define KEY_TEMPORARY NODE_KEY_NAME ".new"
#define KEY_MAGIC     "khoKEY02"

enum { MAGIC_SIZE = 8, AT_CHECKSUM = 104, FILE_SIZE = 112 };

struct key_file {
    uint8_t bytes[FILE_SIZE + 1]; /* the extra byte reveals a file that is too long */
    mode_t mode;
};

/* --- Reading ---------------------------------------------------------------------------------- */

/* Reads the file, and checks its size, its magic and its checksum. Returns 0 or -errno. */
static int file_read(int dir_fd, struct key_file *file)
{
    struct stat info;

    /* O_NONBLOCK keeps the node from hanging if a FIFO has the file's name. */
    int fd = openat(dir_fd, NODE_KEY_NAME, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    if (fd < 0)
        return -errno;

    ssize_t len = fstat(fd, &info) != 0 ? -1 : read(fd, file->bytes, sizeof file->bytes);
    int error = errno;
    close(fd);
    if (len < 0)
        return -error;

    if (len != FILE_SIZE)
        return -EBADMSG;
    file->mode = info.st_mode;
    bool intact = memcmp(file->bytes, KEY_MAGIC, MAGIC_SIZE) == 0 &&
                  kho_load64(file->bytes + AT_CHECKSUM) == XXH3_64bits(file->bytes, AT_CHECKSUM);
    return intact ? 0 : -EBADMSG;
}

static int file_decode(const struct key_file *file, const struct keyring *keyring,
                       struct node_key *ret_key)
{
    struct cipher *cipher;
    int status = openssl_cipher_create(&cipher);
    if (status != 0)
        return status;
    status = envelope_open(cipher, keyring, (struct crypto_bytes){file->bytes, MAGIC_SIZE},
                           file->bytes + MAGIC_SIZE, sizeof ret_key->secret, ret_key->secret);
    openssl_cipher_destroy(cipher);
    return status == KHO_ECHECKSUM ? -EBADMSG : status;
}

int node_key_master_id(const struct datadir *datadir, struct kho_id *ret_id)
{
    struct key_file file = {.mode = 0};
    int status = file_read(datadir->fd, &file);
    if (status == 0) {
        *ret_id = envelope_key_id(file.bytes + MAGIC_SIZE);
        status = 1;
    }
    OPENSSL_cleanse(&file, sizeof file);
    return status;
}

int node_key_read(const char *path, const struct datadir *datadir, const struct keyring *keyring,
                  struct node_key *ret_key, char *error)
{
    struct key_file file = {.mode = 0};
    int status = file_read(datadir->fd, &file);
    if (status == 0)
        status = file_decode(&file, keyring, ret_key);

    if (status == -EBADMSG) {
        snprintf(error, DATADIR_ERROR_MAX,
                 "%.700s/" NODE_KEY_NAME ": the node key is damaged. Restore only this file, if "
                 "you have a copy of it, or create a new data directory with 'kho-node init' and "
                 "add it to the cluster with 'kho node readmit'",
                 path);
    } else if (status != 0) {
        snprintf(error, DATADIR_ERROR_MAX,
                 "%.700s/" NODE_KEY_NAME ": cannot read the node key: %s%s", path,
                 status == KHO_EWRONGKEY ? "its master key is missing" : strerror(-status),
                 datadir_remedy(-status));
    } else if ((file.mode & S_IRWXO) != 0) {
        status = -EPERM;
        snprintf(error, DATADIR_ERROR_MAX,
                 "%.700s/" NODE_KEY_NAME ": all users have access to the node key (mode %04o); run "
                 "'chmod 600' on it",
                 path, (unsigned)file.mode & 07777);
    }

    OPENSSL_cleanse(&file, sizeof file);
    return status;
}

/* --- Writing ---------------------------------------------------------------------------------- */

static int file_encode(const struct node_key *key, const struct keyring *keyring,
                       struct key_file *file)
{
    struct cipher *cipher;
    int status = openssl_cipher_create(&cipher);
    if (status != 0)
        return status;
    memcpy(file->bytes, KEY_MAGIC, MAGIC_SIZE);
    memcpy(file->bytes + MAGIC_SIZE + ENVELOPE_HEADER, key->secret, sizeof key->secret);
    envelope_close(cipher, keyring, (struct crypto_bytes){file->bytes, MAGIC_SIZE},
                   file->bytes + MAGIC_SIZE, sizeof key->secret);
    openssl_cipher_destroy(cipher);
    kho_store64(file->bytes + AT_CHECKSUM, XXH3_64bits(file->bytes, AT_CHECKSUM));
    return 0;
}

static int file_write(int dir_fd, const struct key_file *file)
{
    unlinkat(dir_fd, KEY_TEMPORARY, 0);
    int fd = openat(dir_fd, KEY_TEMPORARY, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return -errno;

    int status = 0;
    ssize_t written = write(fd, file->bytes, FILE_SIZE);
    if (written != FILE_SIZE)
        status = written < 0 ? -errno : -ENOSPC;
    else if (fsync(fd) != 0 || renameat(dir_fd, KEY_TEMPORARY, dir_fd, NODE_KEY_NAME) != 0 ||
             fsync(dir_fd) != 0)
        status = -errno;
    close(fd);
    return status;
}

static int store_error(const char *path, int status, char *error)
{
    snprintf(error, DATADIR_ERROR_MAX, "%.700s/" NODE_KEY_NAME ": cannot store the node key: %s%s",
             path, strerror(-status), datadir_remedy(-status));
    return status;
}

int node_key_store(const char *path, const struct datadir *datadir, const struct keyring *keyring,
                   const struct node_key *key, char *error)
{
    struct key_file file;
    int status = file_encode(key, keyring, &file);
    if (status == 0)
        status = file_write(datadir->fd, &file);
    OPENSSL_cleanse(&file, sizeof file);
    return status == 0 ? 0 : store_error(path, status, error);
}

int node_key_open(const char *path, const struct datadir *datadir, const struct keyring *keyring,
                  struct node_key *ret_key, char *error)
{
    struct kho_id id;
    int status = node_key_read(path, datadir, keyring, ret_key, error);
    if (status == -ENOENT) {
        if (RAND_priv_bytes(ret_key->secret, sizeof ret_key->secret) != 1)
            return store_error(path, -EIO, error);
        status = node_key_store(path, datadir, keyring, ret_key, error);
        if (status == 0)
            logger_write(LEVEL_INFO, "created the node key %s/" NODE_KEY_NAME, path);
        return status;
    }

    if (status != 0)
        return status;

    /* The master key may have been rotated while the node was down. */
    if (node_key_master_id(datadir, &id) != 1 || !kho_id_equal(&id, &keyring->keys[0].id))
        return node_key_store(path, datadir, keyring, ret_key, error);

    /* The previous start may have ended before it had synced the directory. */
    return fsync(datadir->fd) == 0 ? 0 : store_error(path, -errno, error);
}
