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
                              .retained_bytes_max = BYTES_MAX_DEFAULT,
                              .compress_min = COMPRESS_MIN_DEFAULT};
    memcpy(options, &all, kho_min(struct_size, sizeof all));
}

int options_copy(const struct kho_options *options, struct kho_options *ret_options)
{
    struct kho_options copy = {0}, defaults;
    kho_options_init(&defaults);
    if (options == NULL ||
        options->struct_size < offsetof(struct kho_options, cluster) + sizeof options->cluster)
        return -EINVAL;
    memcpy(&copy, options, kho_min(options->struct_size, sizeof copy));
    if (copy.cluster == NULL || (copy.heap.allocate == NULL) != (copy.heap.release == NULL))
        return -EINVAL;
    copy.struct_size = sizeof copy;
    if (copy.deadline_ms == 0)
        copy.deadline_ms = defaults.deadline_ms;
    if (copy.unavailable_after_ms == 0)
        copy.unavailable_after_ms = defaults.unavailable_after_ms;
    if (copy.hedge_ms == 0)
        copy.hedge_ms = defaults.hedge_ms;
    if (copy.inflight_bytes_max == 0)
        copy.inflight_bytes_max = defaults.inflight_bytes_max;
    if (copy.retained_bytes_max == 0)
        copy.retained_bytes_max = defaults.retained_bytes_max;
    if (copy.compress_min == 0)
        copy.compress_min = defaults.compress_min;
    if (copy.heap.allocate == NULL)
        copy.heap = (struct kho_heap){.allocate = heap_allocate, .release = heap_release};
    *ret_options = copy;
    return 0;
}

bool options_copy_struct(const void *from, void *ret, size_t size)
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
