/* options.c: the default options, and copying of the structs that callers pass in. */
#include "client/api/options.h"

#include <errno.h>
#include <string.h>

#include <base/base.h>

enum {
    DEADLINE_MS_DEFAULT = 10000,
    UNAVAILABLE_AFTER_MS_DEFAULT = 2000,
    HEDGE_MS_DEFAULT = 50,
    BYTES_MAX_DEFAULT = 64 << 20,
    COMPRESS_MIN_DEFAULT = 8000
};

static void *heap_allocate(size_t size, void *arg)
{
    (void)arg;
    return malloc(size);
}

static void heap_release(void *memory, void *arg)
{
    (void)arg;
    free(memory);
}

void kho_options_init_sized(struct kho_options *options, size_t struct_size)
{
    struct kho_options all = {.struct_size = struct_size,
                              .deadline_ms = DEADLINE_MS_DEFAULT,
                              .unavailable_after_ms = UNAVAILABLE_AFTER_MS_DEFAULT,
                              .hedge_ms = HEDGE_MS_DEFAULT,
                              .inflight_bytes_max = BYTES_MAX_DEFAULT,
                              .holdback_bytes_max = BYTES_MAX_DEFAULT,
                              .compress_min = COMPRESS_MIN_DEFAULT};
    memcpy(options, &all, kho_min(struct_size, sizeof all));
}

int api_options_take(const struct kho_options *options, struct kho_options *ret_options)
{
    struct kho_options taken = {0}, defaults;
    kho_options_init(&defaults);
    if (options == NULL ||
        options->struct_size < offsetof(struct kho_options, cluster) + sizeof options->cluster)
        return -EINVAL;
    memcpy(&taken, options, kho_min(options->struct_size, sizeof taken));
    if (taken.cluster == NULL || (taken.heap.allocate == NULL) != (taken.heap.release == NULL))
        return -EINVAL;
    taken.struct_size = sizeof taken;
    if (taken.deadline_ms == 0)
        taken.deadline_ms = defaults.deadline_ms;
    if (taken.unavailable_after_ms == 0)
        taken.unavailable_after_ms = defaults.unavailable_after_ms;
    if (taken.hedge_ms == 0)
        taken.hedge_ms = defaults.hedge_ms;
    if (taken.inflight_bytes_max == 0)
        taken.inflight_bytes_max = defaults.inflight_bytes_max;
    if (taken.holdback_bytes_max == 0)
        taken.holdback_bytes_max = defaults.holdback_bytes_max;
    if (taken.compress_min == 0)
        taken.compress_min = defaults.compress_min;
    if (taken.heap.allocate == NULL)
        taken.heap = (struct kho_heap){.allocate = heap_allocate, .release = heap_release};
    *ret_options = taken;
    return 0;
}

bool api_struct_take(const void *from, void *ret, size_t size)
{
    size_t known = 0;
    if (from != NULL)
        memcpy(&known, from, sizeof known);
    if (known <= sizeof known)
        return false;
    memset(ret, 0, size);
    memcpy(ret, from, kho_min(known, size));
    memcpy(ret, &size, sizeof size);
    return true;
}
