/* cache_file.c: see cache_file.h. */
#include "client/tools/ops/backup/repository/cache_file.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/memory.h"

struct cache_reader {
    FILE *file;
    struct encrypted_reader *decrypter; /* NULL if the catalog has no key */
};

static char *cache_path(const struct catalog *catalog, const char *kind, const char *name)
{
    return ops_format("%s/%s.%s.bin", catalog->dir, kind, name);
}

static ssize_t read_stored(void *file, uint8_t *to, size_t space)
{
    return (ssize_t)fread(to, 1, space, file);
}

bool cache_reader_take(struct cache_reader *reader, void *to, size_t len)
{
    for (size_t done = 0; done < len;) {
        uint8_t *at = (uint8_t *)to + done;
        ssize_t got = reader->decrypter != NULL
                          ? encrypted_reader_read(reader->decrypter, at, len - done)
                          : read_stored(reader->file, at, len - done);
        if (got <= 0)
            return false;
        done += (size_t)got;
    }
    return true;
}

int cache_file_read(const struct catalog *catalog, const char *kind, const char *name,
                    bool (*parse)(struct cache_reader *reader, void *arg), void *arg,
                    struct ops_error *error)
{
    char *path = cache_path(catalog, kind, name);
    struct cache_reader reader = {.file = fopen(path, "re")};
    int rc;
    if (reader.file == NULL) {
        rc = errno == ENOENT ? 0 : -errno;
    } else {
        bool opened = catalog->keyring->count == 0 ||
                      encrypted_reader_create(catalog->keyring, read_stored, reader.file,
                                              &reader.decrypter) == 0;
        rc = opened && parse(&reader, arg);
        if (rc == 0 && ferror(reader.file))
            rc = -EIO;
        encrypted_reader_destroy(reader.decrypter);
        fclose(reader.file);
    }

    if (rc < 0)
        ops_fail(error, rc,
                 "cannot read %s: %s; if that lasts, remove the file, so that it is rebuilt", path,
                 kho_strerror(rc));
    free(path);
    return rc;
}

int cache_file_write(const struct catalog *catalog, const char *kind, const char *name,
                     const void *header, size_t header_len, const void *rest, size_t rest_len)
{
    KHO_ASSERT(header_len > 0);
    struct encrypted_writer *encrypter = NULL;
    struct atomic_file file;
    char *path = cache_path(catalog, kind, name);
    int rc = atomic_file_open_for_job(&file, path);
    free(path);
    if (rc != 0)
        return rc;

    if (catalog->keyring->count > 0)
        rc = encrypted_writer_create(catalog->keyring, file.out, ENCRYPTED_SEQUENTIAL, &encrypter);
    FILE *out = encrypter != NULL ? encrypted_writer_stream(encrypter) : file.out;
    if (rc == 0 && (fwrite(header, header_len, 1, out) != 1 ||
                    (rest_len > 0 && fwrite(rest, rest_len, 1, out) != 1)))
        rc = errno != 0 ? -errno : -EIO;
    return atomic_file_close(&file, encrypted_writer_destroy(encrypter, rc));
}

void cache_file_remove(const struct catalog *catalog, const char *kind, const char *name)
{
    char *path = cache_path(catalog, kind, name);
    (void)unlink(path);
    free(path);
}
