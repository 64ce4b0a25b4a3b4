/* rotation.c: see rotation.h. */
#include "client/tools/ops/base/rotation.h"

#include <stdlib.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/state_file.h"

enum { FIXED_COUNT = 4 }; /* the numbers before the pending units */

void rotation_load(struct rotation *rotation)
{
    char *path = ops_format("%s/checked", rotation->dir);
    uint64_t *numbers;
    int count = state_file_read(path, FIXED_COUNT, &numbers);
    free(path);
    if (count < 0)
        return;

    rotation->mark = numbers[0];
    rotation->cursor = numbers[1];
    rotation->time_ms = numbers[2];
    rotation->inspected_ms = numbers[3];
    for (int i = FIXED_COUNT; i < count; i++)
        rotation_add_pending(rotation, numbers[i]);
    free(numbers);
}

void rotation_store(const struct rotation *rotation)
{
    char *path = ops_format("%s/checked", rotation->dir);
    size_t count = FIXED_COUNT + rotation->pending_count;
    uint64_t *numbers = abort_if_null(calloc(count, sizeof *numbers));
    numbers[0] = rotation->mark;
    numbers[1] = rotation->cursor;
    numbers[2] = rotation->time_ms;
    numbers[3] = rotation->inspected_ms;
    for (size_t i = 0; i < rotation->pending_count; i++)
        numbers[FIXED_COUNT + i] = rotation->pending[i];

    state_file_write(path, numbers, count);
    free(numbers);
    free(path);
}

void rotation_fini(struct rotation *rotation)
{
    free(rotation->pending);
}

uint64_t rotation_quota(const struct rotation *rotation, uint64_t elapsed_ms)
{
    return kho_max(elapsed_ms / rotation->unit_ms, rotation->quota_min);
}

uint64_t rotation_begin(struct rotation *rotation, uint64_t now_ms)
{
    uint64_t elapsed_ms =
        kho_min(now_ms - kho_min(rotation->time_ms, now_ms), rotation->interval_ms);
    rotation->time_ms = now_ms - elapsed_ms;
    return rotation_quota(rotation, elapsed_ms);
}

uint64_t rotation_duration_ms(const struct rotation *rotation, uint64_t count)
{
    uint64_t quota = rotation_quota(rotation, rotation->interval_ms);
    return kho_max((count + quota - 1) / quota, 1) * rotation->interval_ms;
}

static int by_unit(const void *left, const void *right)
{
    const uint64_t *a = left, *b = right;
    return (*a > *b) - (*a < *b);
}

bool rotation_is_pending(const struct rotation *rotation, uint64_t unit)
{
    return rotation->pending_count > 0 &&
           bsearch(&unit, rotation->pending, rotation->pending_count, sizeof unit, by_unit) != NULL;
}

void rotation_add_pending(struct rotation *rotation, uint64_t unit)
{
    uint64_t *at = ARRAY_PUSH(rotation->pending, rotation->pending_count);
    for (; at > rotation->pending && at[-1] > unit; at--)
        *at = at[-1];
    *at = unit;
}
