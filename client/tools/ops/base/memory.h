/* memory.h: memory allocation for the programs. Unlike libkho, they abort if memory runs out. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_MEMORY_H
#define KHO_CLIENT_TOOLS_OPS_BASE_MEMORY_H

#include <stddef.h>

/* Returns `memory`, the result of an allocation. Aborts the process if it is NULL. */
void *abort_if_null(void *memory) __attribute__((returns_nonnull));
/* Sets a function that runs before an abort for lack of memory. It may exit the program instead. */
void ops_on_out_of_memory(void (*handler)(void));

/* Returns a NUL-terminated copy, for the caller to free. If `len` is 0, `bytes` may be NULL. */
void *ops_copy(const void *bytes, size_t len);
/* Returns the formatted text, for the caller to free. */
char *ops_format(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Appends a zeroed element to an array, increments `count` and returns the element's address. The
 * array starts as NULL, grows only in this way, and may move. Its owner frees it. */
#define ARRAY_PUSH(items, count)                                                                   \
    ((items) = ops_array_extend(items, count, sizeof *(items)), &(items)[(count)++])
void *ops_array_extend(void *items, size_t count, size_t item_size);

#endif
