/* locked_memory.c: see locked_memory.h. */
#include "node/io/locked_memory.h"

#include <linux/capability.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "node/shard.h"

enum { RINGS_BYTES = 8 << 20 }; /* Linux's default limit, which holds about 25 rings */

static bool may_lock_any_amount(void)
{
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct data[_LINUX_CAPABILITY_U32S_3] = {{0}};
    return syscall(SYS_capget, &header, data) == 0 && (data[0].effective >> CAP_IPC_LOCK & 1) != 0;
}

uint64_t locked_memory_limit(void)
{
    struct rlimit limit;
    if (may_lock_any_amount() || getrlimit(RLIMIT_MEMLOCK, &limit) != 0 ||
        limit.rlim_cur == RLIM_INFINITY)
        return UINT64_MAX;
    return limit.rlim_cur;
}

uint64_t locked_memory_needed(const struct shard *shard, uint32_t shard_count)
{
    struct io_area areas[IO_AREAS_MAX];
    uint64_t bytes = RINGS_BYTES;
    for (uint32_t i = 0, count = shard_areas(shard, areas); i < count; i++)
        bytes += areas[i].bytes * shard_count;
    return bytes;
}
