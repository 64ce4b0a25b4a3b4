/* init.c: creates a data directory with a new random incarnation.
 *
 * The command prints the result (as JSON with --json) once everything is durable. It refuses a
 * directory that is not empty, so that a mistyped path cannot destroy records. With a master key,
 * it also creates the node key. That file is encrypted, so a later start without the master key
 * fails instead of storing plaintext. */
#include "node/daemon/init.h"

#include <errno.h>
#include <sys/random.h>
#include <sys/stat.h>

#include <internal/base/clock.h>
#include <internal/base/units.h>
#include <internal/program/logger.h>

#include "node/daemon/capacity.h"
#include "node/daemon/master_keys.h"
#include "node/io/datadir.h"
#include "node/shard.h"

enum { KEYS_PER_SHARD_MILLIONS = 100 }; /* as in the help of --shards */

/* Warns if the volume is too small for the default reserve and the chosen segment size, or if the
 * default segment size was reduced to fit the volume. */
static void volume_report(const struct options *options, const struct identity *identity,
                          uint64_t free_bytes, const struct shard_options *defaults)
{
    char text[CAPACITY_TEXT_MAX];
    if (!capacity_volume_fits(options->data, free_bytes, identity->shard_count,
                              identity->segment_bytes, defaults->reserve_bytes, text))
        fprintf(stderr, "kho-node: warning: %s\n", text);
    else if (options->segment_bytes == 0 && identity->segment_bytes < defaults->segment_bytes)
        fprintf(stderr,
                "kho-node: warning: the volume of %s has only %llu MiB free, too small for the "
                "default segment size; using --segment-size %lluM\n",
                options->data, (unsigned long long)(free_bytes >> 20),
                (unsigned long long)(identity->segment_bytes >> 20));
}

static int create(const struct options *options, struct identity *ret_identity, char *error)
{
    struct identity identity = {.shard_count = (uint32_t)kho_max(options->shards, 1),
                                .segment_bytes = options->segment_bytes};
    struct shard_options defaults;
    shard_options_init(&defaults);
    uint64_t free_bytes = capacity_free_bytes(options->data);
    if (identity.segment_bytes == 0)
        identity.segment_bytes =
            capacity_segment_bytes(free_bytes, identity.shard_count, defaults.reserve_bytes);

    identity.created_ms = wall_clock_ms();

    /* An id of all zeros means that there is none, so it cannot be an incarnation. */
    ssize_t random_len =
        getrandom(identity.incarnation.bytes, sizeof identity.incarnation.bytes, 0);
    if (random_len != (ssize_t)sizeof identity.incarnation.bytes ||
        kho_id_is_zero(&identity.incarnation)) {
        int code = random_len < 0 ? errno : EIO;
        snprintf(error, DATADIR_ERROR_MAX, "cannot generate a random id for the data directory: %s",
                 strerror(code));
        return -code;
    }

    int status = datadir_init(options->data, &identity, error);
    if (status != 0)
        return status;
    volume_report(options, &identity, free_bytes, &defaults);
    *ret_identity = identity;
    return 0;
}

/* Even an empty directory is left alone, because it may be the mount point of a missing volume. */
int init_if_requested(const struct options *options, char *error)
{
    struct stat info;
    struct identity identity = {.shard_count = 0};
    if (!options->init || lstat(options->data, &info) == 0 || errno != ENOENT)
        return 0;
    int status = create(options, &identity, error);
    if (status == 0)
        logger_write(LEVEL_INFO, "created the data directory %s with %u shard%s", options->data,
                     identity.shard_count, identity.shard_count == 1 ? "" : "s");
    return status;
}

static int node_key_create(const char *path, const struct keyring *keyring, char *error)
{
    struct datadir datadir;
    struct node_key key;
    int status = datadir_open(path, &datadir, error);
    if (status != 0)
        return status;
    status = node_key_open(path, &datadir, keyring, &key, error);
    OPENSSL_cleanse(&key, sizeof key);
    datadir_close(&datadir);
    return status;
}

int init_run(const struct options *options, char *error)
{
    char incarnation[33], size[UNITS_TEXT_SIZE];
    struct identity identity = {.shard_count = 0};

    /* The keys are loaded first, so that a bad key source leaves no directory behind. */
    struct keyring keyring;
    int status = master_keys_load(options, &keyring, error);
    if (status == 0)
        status = create(options, &identity, error);
    if (status == 0 && keyring.count > 0)
        status = node_key_create(options->data, &keyring, error);
    OPENSSL_cleanse(&keyring, sizeof keyring);
    if (status != 0)
        return status;

    datadir_id_text(&identity.incarnation, incarnation);
    units_format_size(identity.segment_bytes, size);
    if (options->json)
        printf("{\"code\":\"OK\",\"incarnation\":\"%s\",\"shards\":%u,\"segment_bytes\":%llu,"
               "\"created_ms\":%llu}\n",
               incarnation, identity.shard_count, (unsigned long long)identity.segment_bytes,
               (unsigned long long)identity.created_ms);
    else
        printf("%s: incarnation %s, %u shard%s, segments of %s\nstart the node with: kho-node run "
               "%s%s\n",
               options->data, incarnation, identity.shard_count,
               identity.shard_count == 1 ? "" : "s", size, options->data,
               options_encrypted(options) ? ", and the same key option" : "");

    uint32_t fewer = identity.shard_count / 2;
    if (!options->json && fewer > 0)
        printf("note: for up to %u million keys, --shards %u needs less CPU time per call\n",
               fewer * KEYS_PER_SHARD_MILLIONS, fewer);
    return 0;
}
