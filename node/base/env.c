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

bool env_charge(struct shard_env *env, size_t size)
{
    if (env->memory_bytes > env->memory_max || size > env->memory_max - env->memory_bytes)
        return false;
    env->memory_bytes += size;
    return true;
}

void env_refund(struct shard_env *env, size_t size)
{
    KHO_ASSERT(env->memory_bytes >= size);
    env->memory_bytes -= size;
}

void *env_allocate(struct shard_env *env, size_t size, size_t alignment)
{
    void *memory = NULL;
    KHO_ASSERT((alignment & (alignment - 1)) == 0);
    if (!env_charge(env, size))
        return NULL;
    if (alignment == 0)
        memory = malloc(size > 0 ? size : 1);
    else if (posix_memalign(&memory, alignment, size > 0 ? size : 1) != 0)
        memory = NULL;
    if (memory == NULL)
        env_refund(env, size);
    return memory;
}

void env_release(struct shard_env *env, void *memory, size_t size)
{
    if (memory == NULL)
        return;
    env_refund(env, size);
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

/* Describes an errno, and returns NULL if it is unknown. Some have a special meaning in a node. */
static const char *errno_meaning(int number)
{
    switch (number) {
    case EMFILE:
        return "too many open files: raise LimitNOFILE";
    case ECANCELED:
        return "the kernel cannot start an I/O thread: raise TasksMax";
    case EACCES:
    case EPERM:
        return "permission denied for the node's user";
    case ENOMEM:
        return "no memory left within the node's limit";
    case ENODATA:
        return "the disk reports a medium error";
    case EUCLEAN:
        return "the file system is corrupt";
    default:
        return strerrordesc_np(number);
    }
}

const char *env_error_text(int error, char *buffer, size_t size)
{
    const char *sentence = kho_error_sentence(error);
    if (sentence != NULL)
        snprintf(buffer, size, "%s", sentence);
    else if (error < 0 && errno_meaning(-error) != NULL)
        snprintf(buffer, size, "%s (%s)", errno_meaning(-error), strerrorname_np(-error));
    else
        snprintf(buffer, size, "unknown error %d", -error);
    return buffer;
}
