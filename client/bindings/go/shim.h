/* shim.h: the C helpers for what cgo cannot do. They load libkho, call it through function
 * pointers, and build requests that point to Go memory.
 *
 * Only queue.go may include this file, because each copy would have its own function pointers. */
#ifndef KHO_GO_SHIM_H
#define KHO_GO_SHIM_H

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <abi.h>

/* X(result, name without "kho_", parameters, arguments) */
/* clang-format off */
#define SHIM_FUNCTIONS(X)                                                                          \
    X(const char *, strerror, (int code), (code))                                                  \
    X(const char *, strerror_name, (int code), (code))                                             \
    X(int, error_classify, (int code), (code))                                                     \
    X(int, error_is_retryable, (int code), (code))                                                 \
    X(int, feed_cursor_init, (int start, unsigned part, unsigned parts, void *ret),                \
      (start, part, parts, ret))                                                                   \
    X(struct abi_options *, options_create, (void), ())                                            \
    X(int, options_set, (struct abi_options *o, char *name, char *value), (o, name, value))        \
    X(int, options_use_environment, (struct abi_options *o), (o))                                  \
    X(const char *, options_error, (struct abi_options *o), (o))                                   \
    X(int, object_open, (struct abi_queue *q, void *request, void *ret), (q, request, ret))        \
    X(int, object_write, (struct abi_object *o, char *bytes, size_t len), (o, bytes, len))         \
    X(int, object_read, (struct abi_object *o, int64_t at, int64_t end, char *to, size_t len),     \
      (o, at, end, to, len))                                                                       \
    X(int, object_commit, (struct abi_object *o, struct abi_object_info **ret), (o, ret))          \
    X(int, object_stat, (struct abi_object *o, struct abi_object_info **ret), (o, ret))            \
    X(int, object_list, (struct abi_object *o, struct abi_object_info **ret), (o, ret))            \
    X(int, object_delete, (struct abi_object *o), (o))                                             \
    X(const char *, object_detail, (struct abi_object *o), (o))                                    \
    X(int, queue_open, (struct abi_options *o, struct abi_queue **ret), (o, ret))                  \
    X(int, queue_fd, (struct abi_queue *q), (q))                                                   \
    X(int, queue_submit, (struct abi_queue *q, struct abi_request *request), (q, request))         \
    X(int, queue_take, (struct abi_queue *q, struct abi_completion *ret, int capacity, int ms),    \
      (q, ret, capacity, ms))
#define SHIM_PROCEDURES(X)                                                                         \
    X(void, options_destroy, (struct abi_options *o), (o))                                         \
    X(void, object_cancel, (struct abi_object *o), (o))                                            \
    X(void, object_close, (struct abi_object *o), (o))                                             \
    X(void, queue_cancel, (struct abi_queue *q, uint64_t tag), (q, tag))                           \
    X(void, queue_scan_close, (struct abi_queue *q, uint64_t scan), (q, scan))                     \
    X(void, queue_shutdown, (struct abi_queue *q), (q))                                            \
    X(void, queue_destroy, (struct abi_queue *q), (q))                                             \
    X(void, completions_release, (struct abi_completion *c, size_t count), (c, count))

/* Each entry becomes a pointer, and a function shim_NAME that calls through it. */
#define SHIM_FUNCTION(result, name, parameters, arguments)                                         \
    static result (*name##_pointer) parameters;                                                    \
    static inline result shim_##name parameters { return name##_pointer arguments; }
#define SHIM_PROCEDURE(result, name, parameters, arguments)                                        \
    static result (*name##_pointer) parameters;                                                    \
    static inline result shim_##name parameters { name##_pointer arguments; }
SHIM_FUNCTIONS(SHIM_FUNCTION)
SHIM_PROCEDURES(SHIM_PROCEDURE)
/* clang-format on */

/* Sets *ret_static if an object's headers name no dynamic linker, and ends the iteration. */
static inline int shim_check_headers(struct dl_phdr_info *object, size_t size, void *ret_static)
{
    (void)size;
    bool has_linker = false;
    for (size_t i = 0; i < object->dlpi_phnum; i++)
        has_linker |= object->dlpi_phdr[i].p_type == PT_INTERP;
    *(bool *)ret_static = !has_linker;
    return 1;
}

/* Returns true if the program is linked statically. dlopen() may succeed there, but it loads a
 * second C library, which crashes when libkho starts a thread. */
static inline bool shim_program_is_static(void)
{
    bool is_static = false;
    dl_iterate_phdr(shim_check_headers, &is_static); /* The first object is the program. */
    return is_static;
}

/* Loads the library at `path` for the life of the process. Returns false after writing the cause to
 * `ret_error`, which has `error_size` bytes. */
static inline bool shim_load(const char *path, char *ret_error, size_t error_size)
{
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (library == NULL) {
        snprintf(ret_error, error_size, "%s", dlerror());
        return false;
    }
#define SHIM_RESOLVE(result, name, parameters, arguments)                                          \
    if ((*(void **)&name##_pointer = dlsym(library, "kho_" #name)) == NULL) {                      \
        snprintf(ret_error, error_size, "%s is too old: it lacks kho_" #name, path);               \
        dlclose(library);                                                                          \
        return false;                                                                              \
    }
    SHIM_FUNCTIONS(SHIM_RESOLVE)
    SHIM_PROCEDURES(SHIM_RESOLVE)
    return true;
}

/* Returns a duplicate of the queue's file descriptor, which the caller closes, or -errno. */
static inline int shim_queue_fd_duplicate(struct abi_queue *queue)
{
    int fd = fcntl(shim_queue_fd(queue), F_DUPFD_CLOEXEC, 0);
    return fd < 0 ? -errno : fd;
}

/* A request without its pointers. cgo forbids passing Go memory that contains pointers, so they are
 * NULL in `base`, and their targets are members here or separate arguments of shim_submit. */
struct shim_request {
    struct abi_request base;
    size_t item_count;
    struct abi_feed_cursor feed_cursor;
    bool has_separator;
    char separator;
};

/* The members of an item that are not pointers. */
struct shim_item {
    size_t key_len;
    size_t value_len;
    int condition;
    uint32_t expires_s;
    struct abi_version version;
};

/* Works like kho_queue_submit. `from_items` has from->item_count entries, and `keys` and `values`
 * hold their bytes back to back. `token` is NULL or belongs to the only item. No pointer is kept
 * after the call. */
static inline int shim_submit(struct abi_queue *queue, const struct shim_request *from,
                              const char *collection, const char *actor,
                              const struct shim_item *from_items, const char *keys,
                              const char *values, const char *token)
{
    struct abi_request request = from->base;
    request.collection = collection;
    request.actor = actor;
    request.separator = from->has_separator ? &from->separator : NULL;
    request.feed_cursor = &from->feed_cursor;
    if (from->item_count == 0)
        return shim_queue_submit(queue, &request);

    struct abi_item only;
    struct abi_item *items =
        from->item_count == 1 ? &only : malloc(from->item_count * sizeof *items);
    if (items == NULL)
        return -ENOMEM;

    for (size_t i = 0; i < from->item_count; i++) {
        const struct shim_item *item = &from_items[i];
        items[i] = (struct abi_item){.key_len = item->key_len,
                                     .value_len = item->value_len,
                                     .token = token,
                                     .condition = item->condition,
                                     .expires_s = item->expires_s,
                                     .version = item->version};
        if (item->key_len > 0) {
            items[i].key = keys;
            keys += item->key_len;
        }
        if (item->value_len > 0) {
            items[i].value = values;
            values += item->value_len;
        }
    }

    request.items = items;
    int status = shim_queue_submit(queue, &request);
    if (items != &only)
        free(items);
    return status;
}

#endif
