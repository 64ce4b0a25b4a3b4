/* memory.c: see memory.h. */
#include "client/tools/ops/base/memory.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

static void (*out_of_memory)(void);

void ops_on_out_of_memory(void (*handler)(void))
{
    out_of_memory = handler;
}

void *abort_if_null(void *memory)
{
    if (memory == NULL && out_of_memory != NULL)
        out_of_memory();
    KHO_ASSERT(memory != NULL);
    return memory;
}

void *ops_copy(const void *bytes, size_t len)
{
    char *copy = abort_if_null(malloc(len + 1));
    copy[len] = '\0';
    return len > 0 ? memcpy(copy, bytes, len) : copy;
}

char *ops_format(const char *format, ...)
{
    char *text;
    va_list list;
    va_start(list, format);
    int len = vasprintf(&text, format, list);
    va_end(list);
    return abort_if_null(len >= 0 ? text : NULL);
}

void *ops_array_extend(void *items, size_t count, size_t item_size)
{
    /* The capacity doubles, so the array can be full only if `count` is 0 or a power of two. */
    if ((count & (count - 1)) == 0)
        items = abort_if_null(reallocarray(items, kho_max(1, 2 * count), item_size));
    memset((char *)items + count * item_size, 0, item_size);
    return items;
}
