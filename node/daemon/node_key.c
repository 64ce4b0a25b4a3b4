/* node_key.c: the file DIR/node-key.
 *
 * The first start with a certificate creates the key. It writes a temporary file with mode 0600,
 * syncs and renames it, and syncs the directory. Only then can a client learn the key's id, so a
 * crash cannot lose a key that a map names.
 *
 *   off len field
 *     0   8 magic "khoKEY01"
 *     8  32 an Ed25519 private key
 *    40   8 the XXH3-64 of the preceding bytes
 *
 * Any 32 bytes are a valid key, so only the checksum can reveal damage. A damaged file is never
 * replaced silently, because the cluster would not recognise the new key. */
#include "node/daemon/node_key.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/rand.h>
#include <sys/stat.h>
#include <unistd.h>

#include "node/io/logger.h"

#define KEY_NAME      "node-key"
#define KEY_TEMPORARY KEY_NAME ".new"

enum { SECRET_OFFSET = 8, CHECKSUM_OFFSET = 40, FILE_SIZE = 48 };

static const uint8_t magic[SECRET_OFFSET] = {'k', 'h', 'o', 'K', 'E', 'Y', '0', '1'};

int node_key_read(const char *path, const struct datadir *datadir, struct node_key *ret_key,
                  char *error)
{
    uint8_t bytes[FILE_SIZE + 1];
    struct stat file;
    int fd = openat(datadir->fd, KEY_NAME, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    ssize_t len = fd < 0 || fstat(fd, &file) != 0 ? -1 : read(fd, bytes, sizeof bytes);
    int status = len < 0 ? -errno : 0;
    if (fd >= 0)
        close(fd);
    if (len < 0) {
        snprintf(error, DATADIR_ERROR_MAX, "%.700s/" KEY_NAME ": cannot read the node key: %s%s",
                 path, strerror(-status), datadir_create_remedy(-status));
    } else if (len != FILE_SIZE || memcmp(bytes, magic, sizeof magic) != 0 ||
               kho_load64(bytes + CHECKSUM_OFFSET) != XXH3_64bits(bytes, CHECKSUM_OFFSET)) {
        status = -EBADMSG;
        snprintf(error, DATADIR_ERROR_MAX,
                 "%.700s/" KEY_NAME ": the node key is damaged. Restore only this file, if you "
                 "have a copy of it, or create a new data directory with 'kho-node init' and add "
                 "it to the cluster with 'kho node readmit'",
                 path);
    } else if ((file.st_mode & S_IRWXO) != 0) {
        status = -EPERM;
        snprintf(error, DATADIR_ERROR_MAX,
                 "%.700s/" KEY_NAME ": all users have access to the node key (mode %04o); run "
                 "'chmod 600' on it",
                 path, (unsigned)file.st_mode & 07777);
    } else {
        memcpy(ret_key->secret, bytes + SECRET_OFFSET, sizeof ret_key->secret);
    }
    OPENSSL_cleanse(bytes, sizeof bytes);
    return status;
}

static int file_write(int dir_fd, const uint8_t bytes[FILE_SIZE])
{
    unlinkat(dir_fd, KEY_TEMPORARY, 0);
    int fd = openat(dir_fd, KEY_TEMPORARY, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return -errno;
    int status = 0;
    ssize_t written = write(fd, bytes, FILE_SIZE);
    if (written != FILE_SIZE)
        status = written < 0 ? -errno : -ENOSPC;
    else if (fsync(fd) != 0 || renameat(dir_fd, KEY_TEMPORARY, dir_fd, KEY_NAME) != 0)
        status = -errno;
    close(fd);
    return status;
}

static int key_create(int dir_fd, struct node_key *ret_key)
{
    uint8_t bytes[FILE_SIZE];
    if (RAND_priv_bytes(ret_key->secret, sizeof ret_key->secret) != 1)
        return -EIO;
    memcpy(bytes, magic, sizeof magic);
    memcpy(bytes + SECRET_OFFSET, ret_key->secret, sizeof ret_key->secret);
    kho_store64(bytes + CHECKSUM_OFFSET, XXH3_64bits(bytes, CHECKSUM_OFFSET));
    int status = file_write(dir_fd, bytes);
    OPENSSL_cleanse(bytes, sizeof bytes);
    return status;
}

int node_key_open(const char *path, const struct datadir *datadir, struct node_key *ret_key,
                  char *error)
{
    int status = node_key_read(path, datadir, ret_key, error);
    bool missing = status == -ENOENT;
    if (status != 0 && !missing)
        return status;
    if (missing)
        status = key_create(datadir->fd, ret_key);
    /* An existing key needs the sync too, because the previous start may have ended before it. */
    if (status == 0 && fsync(datadir->fd) != 0)
        status = -errno;
    if (status != 0)
        snprintf(error, DATADIR_ERROR_MAX, "%.700s/" KEY_NAME ": cannot store the node key: %s%s",
                 path, strerror(-status), datadir_create_remedy(-status));
    else if (missing)
        logger_write(EVENT_INFO, "created the node key %s/" KEY_NAME, path);
    return status;
}
