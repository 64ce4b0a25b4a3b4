/* capacity.c: see capacity.h. The smallest gateway has one client, 1,024 requests and 96 MiB of
 * buffers. Of any further memory, clients and requests get an eighth each, and buffers the rest. */
#include "client/s3/capacity.h"

#include <sched.h>

#include <internal/base/file_limit.h>
#include <internal/program/logger.h>

#include "client/s3/api/api.h"
#include "client/s3/peers.h"

enum {
    BUFFER_BYTES_MIN = 96 << 20,
    REQUESTS_MIN = 1024,
    REQUESTS_MAX = 16384,
    REQUEST_BYTES = 256 << 10, /* its stack, and the buffers of HTTP and TLS */
    CLIENT_BYTES = 64 << 20,
    CLIENT_FILES = 512 /* the descriptors for the shards and the key tables */
};

struct s3_capacity s3_capacity_plan(uint64_t memory_bytes)
{
    KHO_ASSERT(memory_bytes >= S3_MEMORY_MIN);
    uint64_t files = file_limit_raise();
    cpu_set_t cpus;
    unsigned cores = sched_getaffinity(0, sizeof cpus, &cpus) == 0 ? (unsigned)CPU_COUNT(&cpus)
                                                                   : API_CLIENTS_MAX;
    uint64_t eighth = (memory_bytes - S3_MEMORY_MIN) / 8;
    /* Further clients may take a quarter of the files. */
    uint64_t clients = kho_min(kho_min(cores, API_CLIENTS_MAX),
                               1 + kho_min(eighth / CLIENT_BYTES, files / 4 / CLIENT_FILES));
    uint64_t wanted = kho_min(REQUESTS_MIN + eighth / REQUEST_BYTES, REQUESTS_MAX) + PEERS_SPARE;
    uint64_t others = S3_CLOSING_MAX + clients * CLIENT_FILES;
    unsigned count = (unsigned)kho_min(wanted, kho_max(files, others) - others);
    if (count < wanted && count > PEERS_SPARE)
        logger_event(LEVEL_WARNING, "few_files", 0, NULL,
                     "the limit on open files allows only %u connections; raise it to %u", count,
                     (unsigned)(wanted + others));
    return (struct s3_capacity){BUFFER_BYTES_MIN + 6 * eighth, count, (unsigned)clients};
}
