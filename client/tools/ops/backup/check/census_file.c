/* census_file.c: see census_file.h. */
#include "client/tools/ops/backup/check/census_file.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/base/hash.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/memory.h"

enum { FORMAT = 3 }; /* the seed of the header's checksum; raise it if a stored struct changes */

struct header {
    struct census_position position;
    struct census_totals totals;
    uint32_t count, shift;
    uint64_t entries_checksum, checksum;
};

static uint64_t header_checksum(const struct header *header)
{
    return XXH3_64bits_withSeed(header, offsetof(struct header, checksum), FORMAT);
}

static char *census_path(const struct catalog *catalog, const char *name)
{
    return ops_format("%s/census.%s.bin", catalog->dir, name);
}

static ssize_t read_stored(void *file, uint8_t *to, size_t space)
{
    return (ssize_t)fread(to, 1, space, file);
}

static bool read_exactly(FILE *file, struct encrypted_reader *decrypter, void *to, size_t len)
{
    for (size_t done = 0; done < len;) {
        uint8_t *at = (uint8_t *)to + done;
        ssize_t got = decrypter != NULL ? encrypted_reader_read(decrypter, at, len - done)
                                        : read_stored(file, at, len - done);
        if (got <= 0)
            return false;
        done += (size_t)got;
    }
    return true;
}

/* Returns true if the file is intact. */
static bool read_contents(const struct catalog *catalog, FILE *file,
                          struct census_position *ret_position, struct census *ret_census)
{
    struct encrypted_reader *decrypter = NULL;
    struct header header;
    bool intact = (catalog->keyring->count == 0 ||
                   encrypted_reader_create(catalog->keyring, read_stored, file, &decrypter) == 0) &&
                  read_exactly(file, decrypter, &header, sizeof header) &&
                  header.checksum == header_checksum(&header) && header.count <= CENSUS_MAX &&
                  header.shift < 64 && header.position.collection[COLLECTION_NAME_SIZE - 1] == '\0';

    if (intact && ret_census != NULL) {
        /* The extra entry avoids calloc(0), which may return NULL. */
        struct census_entry *entries = abort_if_null(calloc(header.count + 1, sizeof *entries));
        size_t len = header.count * sizeof *entries;
        intact = read_exactly(file, decrypter, entries, len) &&
                 header.entries_checksum == XXH3_64bits(entries, len);
        if (intact)
            *ret_census = (struct census){header.totals, {entries, header.count, header.shift}};
        else
            free(entries);
    }

    if (intact)
        *ret_position = header.position;
    encrypted_reader_destroy(decrypter);
    return intact;
}

int census_file_read(const struct catalog *catalog, const char *name,
                     struct census_position *ret_position, struct census *ret_census,
                     struct ops_error *error)
{
    char *path = census_path(catalog, name);
    FILE *file = fopen(path, "re");
    int rc;
    if (file == NULL) {
        rc = errno == ENOENT ? 0 : -errno;
    } else {
        rc = read_contents(catalog, file, ret_position, ret_census);
        if (rc == 0 && ferror(file))
            rc = -EIO;
        fclose(file);
    }

    if (rc < 0)
        ops_fail(error, rc,
                 "cannot read %s: %s; if that lasts, remove the file, so that it is rebuilt", path,
                 kho_strerror(rc));
    free(path);
    return rc;
}

int census_file_write(const struct catalog *catalog, const char *name,
                      const struct census_position *position, const struct census *census)
{
    const struct census_sample *sample = &census->sample;
    size_t len = sample->count * sizeof *sample->entries;
    struct header header = {.position = *position,
                            .totals = census->totals,
                            .count = (uint32_t)sample->count,
                            .shift = sample->shift,
                            .entries_checksum = XXH3_64bits(sample->entries, len)};
    header.checksum = header_checksum(&header);

    struct encrypted_writer *encrypter = NULL;
    struct atomic_file file;
    char *path = census_path(catalog, name);
    int rc = atomic_file_open_for_job(&file, path);
    free(path);
    if (rc != 0)
        return rc;

    if (catalog->keyring->count > 0)
        rc = encrypted_writer_create(catalog->keyring, file.out, ENCRYPTED_SEQUENTIAL, &encrypter);
    FILE *out = encrypter != NULL ? encrypted_writer_stream(encrypter) : file.out;
    if (rc == 0 && (fwrite(&header, sizeof header, 1, out) != 1 ||
                    (len > 0 && fwrite(sample->entries, len, 1, out) != 1)))
        rc = errno != 0 ? -errno : -EIO;
    return atomic_file_close(&file, encrypted_writer_destroy(encrypter, rc));
}

void census_file_remove(const struct catalog *catalog, const char *name)
{
    char *path = census_path(catalog, name);
    (void)unlink(path);
    free(path);
}
