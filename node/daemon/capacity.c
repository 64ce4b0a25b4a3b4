/* capacity.c: reads the machine's memory and disk limits and compares them with the configuration.
 *
 * A limit that cannot be read is treated as absent. */
#include "node/daemon/capacity.h"

#include <libgen.h>
#include <limits.h>
#include <sys/resource.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <internal/base/file_limit.h>
#include <internal/base/quantities.h>
#include <internal/base/resources.h>

#include "node/shard.h"

/* A shard needs the segment that it writes to, the preallocated next one, and a full one that
 * compaction has yet to reclaim. */
enum { SEGMENTS_PER_SHARD = 3 };
/* A shard that holds fewer keys may refuse the largest values before it is 80 % full. */
enum { KEYS_PER_SHARD_ADVISED = 2000000 };

/* --- Memory ----------------------------------------------------------------------------------- */

/* Lowers the memory of `limits` to a limit of setrlimit(), which `source` describes. */
static void rlimit_apply(struct resources *limits, const struct rlimit *limit, const char *source)
{
    if (limit->rlim_cur >= limits->memory_bytes)
        return;

    limits->memory_bytes = limit->rlim_cur;
    snprintf(limits->memory_source, sizeof limits->memory_source, "%s", source);
}

/* Asks an idle shard how many keys it can take. Writes the result to `ret_text`, and returns true
 * if it is at least KEYS_PER_SHARD_ADVISED. */
static bool keys_suffice(const struct options *options, uint64_t memory_bytes,
                         struct shard_options idle, char *ret_text)
{
    struct shard *shard;
    uint64_t keys = 0;

    /* A shard gets its audit log with its certificate, and some tables with its first records. The
     * idle shard has neither, so an estimate of both is taken from its budget. */
    uint64_t later = (options->certs[0] != '\0' ? SHARD_AUDIT_MEMORY : 0) +
                     kho_min(idle.memory_max / 32, 8 * MIB);
    idle.memory_max -= kho_min(later, idle.memory_max);

    if (shard_create(&idle, &shard) == 0) {
        keys = shard_key_room(shard);
        shard_destroy(shard);
    }

    snprintf(ret_text, CAPACITY_TEXT_MAX,
             "--memory of %llu MiB holds about %.*f million keys per shard%s",
             (unsigned long long)(memory_bytes / MIB), keys < 1000000 ? 2 : 1, (double)keys / 1e6,
             keys < KEYS_PER_SHARD_ADVISED
                 ? ", which suits only a trial; give each shard at least 256 MiB"
                 : "");
    return keys >= KEYS_PER_SHARD_ADVISED;
}

bool capacity_memory_fits(const struct options *options, uint32_t shards,
                          const struct shard_options *shard, char *ret_text)
{
    struct resources limits = *resources_get();
    struct rlimit limit;
    if (getrlimit(RLIMIT_AS, &limit) == 0)
        rlimit_apply(&limits, &limit, "the address space limit (ulimit -v)");
    if (getrlimit(RLIMIT_DATA, &limit) == 0)
        rlimit_apply(&limits, &limit, "the data segment limit (ulimit -d)");

    uint64_t memory_bytes = options_memory(options, shards);
    if (memory_bytes <= limits.memory_bytes)
        return keys_suffice(options, memory_bytes, *shard, ret_text);

    snprintf(ret_text, CAPACITY_TEXT_MAX,
             "--memory is %llu MiB, but %s allows only %llu MiB: the node may be killed "
             "or stall before it reports that it is full; raise that limit, or lower --memory",
             (unsigned long long)(memory_bytes / MIB), limits.memory_source,
             (unsigned long long)(limits.memory_bytes / MIB));
    return false;
}

/* --- Open files ------------------------------------------------------------------------------- */

/* Each client needs one socket per shard, and sockets must leave enough descriptors for the segment
 * files. */
uint32_t capacity_clients(uint32_t wanted, uint32_t shards, char *ret_text)
{
    /* File descriptors for segments, and for sockets that have not sent their HELLO yet. */
    const uint64_t other_files = 4096;
    uint64_t limit = file_limit_raise();
    uint64_t needed = ((uint64_t)wanted + CAPACITY_ADMIN_CONNECTIONS) * shards + other_files;
    if (limit >= needed)
        return wanted;

    /* With a low limit, the other files get at most half of the descriptors, and the admins at most
     * half of the sockets. */
    uint64_t sockets = (limit - kho_min(other_files, limit / 2)) / shards;
    uint64_t clients = kho_min(wanted, sockets - kho_min(CAPACITY_ADMIN_CONNECTIONS, sockets / 2));
    clients = kho_max(clients, 1);

    if (clients == wanted) {
        snprintf(ret_text, CAPACITY_TEXT_MAX,
                 "the limit of open files is %llu, which leaves few for the segments of a large "
                 "node; raise it to %llu (LimitNOFILE, ulimit -n)",
                 (unsigned long long)limit, (unsigned long long)needed);
        return wanted;
    }

    snprintf(ret_text, CAPACITY_TEXT_MAX,
             "the limit of open files is %llu, but --connections %u needs %llu: serving only "
             "%llu clients at once; raise the limit (LimitNOFILE, ulimit -n)",
             (unsigned long long)limit, wanted, (unsigned long long)needed,
             (unsigned long long)clients);
    return (uint32_t)clients;
}

/* --- Disk ------------------------------------------------------------------------------------- */

static uint64_t needed_bytes(uint32_t shards, uint64_t segment_bytes, uint64_t reserve_bytes)
{
    return (uint64_t)shards * SEGMENTS_PER_SHARD * segment_bytes + reserve_bytes;
}

uint64_t capacity_free_bytes(const char *path)
{
    struct statvfs volume;
    char parent[PATH_MAX];
    /* A data directory that does not exist yet will be on the volume of its parent. */
    snprintf(parent, sizeof parent, "%s", path);
    if (statvfs(path, &volume) != 0 && statvfs(dirname(parent), &volume) != 0)
        return UINT64_MAX;
    return (uint64_t)volume.f_bavail * volume.f_frsize;
}

uint64_t capacity_segment_bytes(uint64_t available_bytes, uint32_t shards, uint64_t reserve_bytes)
{
    uint64_t bytes = SEGMENT_BYTES_DEFAULT;
    while (bytes > 32 * MIB && needed_bytes(shards, bytes, reserve_bytes) > available_bytes)
        bytes /= 2;
    return bytes;
}

bool capacity_volume_fits(const char *path, uint64_t available_bytes, uint32_t shards,
                          uint64_t segment_bytes, uint64_t reserve_bytes, char *ret_text)
{
    uint64_t needed = needed_bytes(shards, segment_bytes, reserve_bytes);
    if (needed <= available_bytes)
        return true;
    snprintf(ret_text, CAPACITY_TEXT_MAX,
             "the volume of %.400s is too small: %llu MiB are available, but %llu MiB are needed "
             "(%u shard%s with %u segments of %llu MiB each, and a reserve of %llu MiB), so writes "
             "will be refused; enlarge the volume, lower --reserve, or initialise the node with "
             "fewer --shards or a smaller --segment-size",
             path, (unsigned long long)(available_bytes / MIB), (unsigned long long)(needed / MIB),
             shards, shards == 1 ? "" : "s", (unsigned)SEGMENTS_PER_SHARD,
             (unsigned long long)(segment_bytes / MIB), (unsigned long long)(reserve_bytes / MIB));
    return false;
}

bool capacity_shards_fit(const char *path, const struct datadir *datadir, uint32_t shard,
                         uint64_t reserve_bytes, char *ret_text)
{
    uint32_t count = datadir->identity.shard_count, shards = 0;
    char directory[PATH_MAX + 32];
    struct statvfs volume;
    if (fstatvfs(datadir->shards[shard].fd, &volume) != 0)
        return true;

    uint64_t available = (uint64_t)volume.f_bavail * volume.f_frsize;
    for (uint32_t i = 0; i < count; i++) {
        if (datadir_first_on_volume(datadir, i) != datadir_first_on_volume(datadir, shard))
            continue;
        shards++;

        /* The shards' own files count as available, because the question is whether the volume is
         * large enough, however full the shards are. */
        for (size_t k = 0; k < datadir->shards[i].file_count; k++)
            available += datadir->shards[i].files[k].size;
    }

    /* If the shards are on several volumes, the message names the directory of this shard. */
    snprintf(directory, sizeof directory, "%s/%s", path, datadir->shards[shard].name);
    return capacity_volume_fits(shards == count ? path : directory, available, shards,
                                datadir->identity.segment_bytes, reserve_bytes, ret_text);
}
