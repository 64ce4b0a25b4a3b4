/* capacity.c: see capacity.h. Three things count towards the memory limit of a container:
 *
 *   the process   the option --memory, which is by default at most half of the limit
 *   the kernel    the sockets and threads of the requests, with at most half of the rest
 *   key tables    all that remains
 *
 * The *basic* process has S3_MEMORY_MIN, for one client, 1,024 requests and 96 MiB of buffers. Of
 * any further memory, clients and requests get an eighth each, and buffers the rest. In a smaller
 * process, all parts shrink in proportion. A large one spends a part of its buffers on receiving
 * uploads in larger pieces. */
#include "client/tools/s3/capacity.h"

#include <inttypes.h>

#include <internal/base/file_limit.h>
#include <internal/base/resources.h>
#include <internal/program/logger.h>

#include "client/tools/s3/api/api.h"
#include "client/tools/s3/peers.h"

#define MEMORY_DEFAULT (UINT64_C(3) << 30)

enum {
    LIMIT_BYTES_MIN = 128 << 20, /* with less, the largest record would not pass */
    BASIC_BUFFER_BYTES = 96 << 20,
    BASIC_REQUESTS = 1024,
    REQUESTS_MAX = 16384,
    REQUEST_BYTES = 256 << 10,        /* its stack, and the buffers of HTTP and TLS */
    REQUEST_KERNEL_BYTES = 384 << 10, /* its thread, and a socket that is full in one direction */
    RECEIVE_BYTES = 160 << 10,        /* the kernel doubles this */
    LARGE_CONNECTION_BYTES = 128 << 10,
    LARGE_PROCESS_BYTES = 1 << 30,
    CLIENT_BYTES = 64 << 20,
    CLIENT_FILES = 512 /* the descriptors for the shards and the key tables */
};

/* Returns the memory that the process, the kernel and the key tables share. */
static uint64_t limit_choose(const struct resources *resources)
{
    if (resources->memory_bytes >= LIMIT_BYTES_MIN)
        return resources->memory_bytes;

    logger_event(LEVEL_WARNING, "little_memory", 0, NULL,
                 "%s allows only %" PRIu64 " MiB, so the gateway may be killed under load; give it "
                 "at least %d MiB of memory",
                 resources->memory_source, resources->memory_bytes >> 20, LIMIT_BYTES_MIN >> 20);
    return LIMIT_BYTES_MIN;
}

/* Returns the memory of the process. An option that does not fit is lowered, because a gateway that
 * refuses some requests is better than one that is killed. */
static uint64_t process_choose(uint64_t option_bytes, uint64_t limit_bytes, const char *source)
{
    if (option_bytes == 0)
        return kho_min(MEMORY_DEFAULT, limit_bytes / 2);
    if (option_bytes <= limit_bytes / 5 * 4)
        return option_bytes;

    logger_event(LEVEL_WARNING, "little_memory", 0, NULL,
                 "--memory is %" PRIu64 " MiB, but %s must also cover sockets and key tables, so "
                 "the gateway uses only %" PRIu64 " MiB; omit --memory, or raise the limit",
                 option_bytes >> 20, source, limit_bytes / 2 >> 20);
    return limit_bytes / 2;
}

/* Returns how many of the `wanted` connections the limit on open files allows. */
static unsigned connections_choose(uint64_t wanted, uint64_t clients, uint64_t files)
{
    uint64_t others = S3_CLOSING_MAX + clients * CLIENT_FILES;
    unsigned count = (unsigned)kho_min(wanted, kho_max(files, others) - others);
    if (count < wanted && count > PEERS_SPARE)
        logger_event(LEVEL_WARNING, "few_files", 0, NULL,
                     "the limit on open files allows only %u connections; raise it to %u", count,
                     (unsigned)(wanted + others));
    return count;
}

struct s3_capacity s3_capacity_plan(uint64_t memory_bytes)
{
    const struct resources *resources = resources_get();
    uint64_t limit = limit_choose(resources);
    uint64_t process = process_choose(memory_bytes, limit, resources->memory_source);
    uint64_t basic = kho_min(process, S3_MEMORY_MIN), eighth = (process - basic) / 8;

    /* Further clients may take a quarter of the files. */
    uint64_t files = file_limit_raise();
    uint64_t clients = kho_min(kho_min(resources->cpus, API_CLIENTS_MAX),
                               1 + kho_min(eighth / CLIENT_BYTES, files / 4 / CLIENT_FILES));

    uint64_t requests = BASIC_REQUESTS * basic / S3_MEMORY_MIN + eighth / REQUEST_BYTES;
    requests =
        kho_min(kho_min(requests, REQUESTS_MAX), (limit - process) / 2 / REQUEST_KERNEL_BYTES);

    uint32_t connection_bytes =
        process >= LARGE_PROCESS_BYTES ? LARGE_CONNECTION_BYTES : S3_HEAD_BYTES_MAX;
    uint64_t enlarged_bytes = requests * (connection_bytes - S3_HEAD_BYTES_MAX);

    /* The kernel enlarges the socket of a fast upload to several MiB. It limits their sum by the
     * machine's memory, which does not protect a small container. */
    bool is_tight = resources->has_memory_limit && limit - process < MEMORY_DEFAULT;

    /* A client applies `client_write_bytes` both to writes in flight and to retained ones, so that
     * is half of its memory. */
    const struct s3_capacity capacity = {
        .buffer_bytes = BASIC_BUFFER_BYTES * basic / S3_MEMORY_MIN + 6 * eighth - enlarged_bytes,
        .table_bytes = limit - process - requests * REQUEST_KERNEL_BYTES,
        .connections = connections_choose(requests + PEERS_SPARE, clients, files),
        .connection_bytes = connection_bytes,
        .receive_bytes = is_tight ? RECEIVE_BYTES : 0,
        .clients = (unsigned)clients,
        .client_write_bytes = CLIENT_BYTES / 2 * basic / S3_MEMORY_MIN,
    };
    logger_event(LEVEL_INFO, "capacity", 0, NULL,
                 "using up to %" PRIu64 " MiB for %u connections and %u client%s, and %" PRIu64
                 " MiB for key tables, within %s",
                 process >> 20, capacity.connections, capacity.clients, clients == 1 ? "" : "s",
                 capacity.table_bytes >> 20, resources->memory_source);
    return capacity;
}
