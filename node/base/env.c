/* env.c: the memory budget, outbox and log events that the modules of a shard share.
 *
 * The budget counts the requested bytes, without the allocator's overhead. An allocation fails if
 * it would exceed the budget or the heap is exhausted. Each caller decides how to handle that. */
#include "node/base/env.h"

#include <kho/error.h>

#include <stdarg.h>

void env_init(struct shard_env *env, uint64_t memory_max, uint64_t seed)
{
    memset(env, 0, sizeof *env);
    queue_init(&env->outbox);
    env->memory_max = memory_max;
    kho_random_init(&env->random, seed);
}

void *env_allocate(struct shard_env *env, size_t size, size_t alignment)
{
    void *memory = NULL;
    KHO_ASSERT((alignment & (alignment - 1)) == 0);
    if (env->memory_bytes > env->memory_max || size > env->memory_max - env->memory_bytes)
        return NULL;
    if (alignment == 0)
        memory = malloc(size > 0 ? size : 1);
    else if (posix_memalign(&memory, alignment, size > 0 ? size : 1) != 0)
        memory = NULL;
    if (memory != NULL)
        env->memory_bytes += size;
    return memory;
}

void env_release(struct shard_env *env, void *memory, size_t size)
{
    if (memory == NULL)
        return;
    KHO_ASSERT(env->memory_bytes >= size);
    env->memory_bytes -= size;
    free(memory);
}

void env_log(struct shard_env *env, enum event_level level, const char *format, ...)
{
    uint32_t max = KHO_COUNT_OF(env->events);
    KHO_ASSERT(env->event_count <= max);
    if (env->event_count == max) {
        env->event_head = (env->event_head + 1) % max;
        env->event_count--;
        env->events_lost++;
    }
    struct event *event = &env->events[(env->event_head + env->event_count) % max];
    env->event_count++;
    event->level = (uint8_t)level;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(event->text, sizeof event->text, format, arguments);
    va_end(arguments);
}

void env_push_op(struct shard_env *env, struct op *op)
{
    queue_push(&env->outbox, &op->link);
}

const char *env_error_text(int error, char *buffer, size_t size)
{
    const char *sentence = kho_error_sentence(error);
    if (sentence != NULL)
        snprintf(buffer, size, "%s", sentence);
    else if (error == -EIO)
        snprintf(buffer, size, "input/output error (EIO)");
    else if (error == -ENOSPC)
        snprintf(buffer, size, "no space left on the device (ENOSPC)");
    else if (error == -EDQUOT)
        snprintf(buffer, size, "disk quota exceeded (EDQUOT)");
    else if (error == -EMFILE)
        snprintf(buffer, size, "too many open files: raise LimitNOFILE (EMFILE)");
    else if (error == -ENFILE)
        snprintf(buffer, size, "too many open files in the system (ENFILE)");
    else if (error == -ECANCELED)
        snprintf(buffer, size, "the kernel cannot start an I/O thread: raise TasksMax (ECANCELED)");
    else if (error == -ENOENT)
        snprintf(buffer, size, "no such file (ENOENT)");
    else if (error == -EACCES || error == -EPERM)
        snprintf(buffer, size, "permission denied for the node's user (EACCES)");
    else if (error == -ENOMEM)
        snprintf(buffer, size, "no memory left within the node's limit (ENOMEM)");
    else
        snprintf(buffer, size, "error %d", -error);
    return buffer;
}
