/* review_mark.c: see review_mark.h. The file has the mark, and then its checksum. */
#include "client/tools/ops/backup/repository/review_mark.h"

#include <internal/base/hash.h>

#include "client/tools/ops/backup/repository/cache_file.h"

#define KIND "review"
enum { FORMAT = 1 }; /* the seed of the checksum; raise it if the struct changes */

static bool parse_cb(struct cache_reader *reader, void *mark)
{
    uint64_t checksum;
    return cache_reader_take(reader, mark, sizeof(struct review_mark)) &&
           cache_reader_take(reader, &checksum, sizeof checksum) &&
           checksum == XXH3_64bits_withSeed(mark, sizeof(struct review_mark), FORMAT);
}

void review_mark_read(const struct catalog *catalog, const struct point *full,
                      struct review_mark *ret_mark)
{
    struct ops_error ignored;
    if (cache_file_read(catalog, KIND, full->collection, parse_cb, ret_mark, &ignored) != 1 ||
        ret_mark->chain != full->id)
        *ret_mark = (struct review_mark){.chain = full->id};
}

int review_mark_write(const struct catalog *catalog, const char *name,
                      const struct review_mark *mark)
{
    const uint64_t checksum = XXH3_64bits_withSeed(mark, sizeof *mark, FORMAT);
    return cache_file_write(catalog, KIND, name, mark, sizeof *mark, &checksum, sizeof checksum);
}

void review_mark_remove(const struct catalog *catalog, const char *name)
{
    cache_file_remove(catalog, KIND, name);
}
