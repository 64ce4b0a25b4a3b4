/* pool.c: reuses the large allocations of a shard between runs of a fuzz target, which is ten times
 * faster than the heap. The linker puts it in place of env_allocate() and env_release().
 *
 * Each size has its own entries in the pool. Smaller blocks come from the heap, where the sanitizer
 * checks them. */
#include "node/base/env.h"

enum { POOL_FROM = 32 << 10, POOL_MAX = 256 };

struct pooled {
    void *memory;
    size_t size, alignment;
    bool used;
};
static struct pooled g_pool[POOL_MAX];
static uint32_t g_pool_count;

void *__real_env_allocate(struct shard_env *env, size_t size, size_t alignment);
void *__wrap_env_allocate(struct shard_env *env, size_t size, size_t alignment);
void __real_env_release(struct shard_env *env, void *memory, size_t size);
void __wrap_env_release(struct shard_env *env, void *memory, size_t size);

void *__wrap_env_allocate(struct shard_env *env, size_t size, size_t alignment)
{
    if (size < POOL_FROM)
        return __real_env_allocate(env, size, alignment);
    if (env->memory_bytes > env->memory_max || size > env->memory_max - env->memory_bytes)
        return NULL;
    struct pooled *found = NULL;
    for (uint32_t i = 0; i < g_pool_count && found == NULL; i++)
        if (!g_pool[i].used && g_pool[i].size == size && g_pool[i].alignment == alignment)
            found = &g_pool[i];
    if (found == NULL && g_pool_count < POOL_MAX) {
        found = &g_pool[g_pool_count++];
        *found = (struct pooled){.size = size, .alignment = alignment};
        size_t least = alignment == 0 ? 16 : alignment;
        KHO_ASSERT(posix_memalign(&found->memory, least, size) == 0);
        memset(found->memory, 0x5A, size);
    }
    if (found == NULL)
        return __real_env_allocate(env, size, alignment);
    found->used = true;
    env->memory_bytes += size;
    return found->memory;
}

void __wrap_env_release(struct shard_env *env, void *memory, size_t size)
{
    for (uint32_t i = 0; memory != NULL && size >= POOL_FROM && i < g_pool_count; i++) {
        if (g_pool[i].memory != memory)
            continue;
        KHO_ASSERT(g_pool[i].used && g_pool[i].size == size && env->memory_bytes >= size);
        g_pool[i].used = false;
        env->memory_bytes -= size;
        return;
    }
    __real_env_release(env, memory, size);
}
