/* history_file.h: the history file, which records the operations of real clients and their results
 * as binary entries of fixed length, called lines.
 *
 * An operation on one record has a start line, which is written before the call is made, and an end
 * line. A write in doubt gets another end line each time it is retried with its token. A client
 * that is killed therefore leaves a start line for everything that it may have done.
 *
 * Each process writes its own file. Times come from the machine's monotonic clock, which all
 * processes share. Value ids are unique across processes, because their high bits hold the
 * process's number. Integers are in native byte order, so a file must be read on the machine that
 * wrote it.
 *
 *    header  "khoH", format 1 (uint32_t)
 *    lines   struct history_line; a killed client may leave a partial line at the end */
#ifndef KHO_TESTS_SYSTEM_HISTORY_HISTORY_FILE_H
#define KHO_TESTS_SYSTEM_HISTORY_HISTORY_FILE_H

#include <assert.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { HISTORY_FORMAT = 1, HISTORY_KEY_MAX = 24 };

enum history_verb {
    HISTORY_PUT = 1,
    HISTORY_DEL,
    HISTORY_APPEND, /* the key may be known only at the end */
    HISTORY_GET,
    HISTORY_STAT, /* `hash` identifies the value; `value` is 0 */
    HISTORY_LIST  /* a key's presence or absence in a listing; checked like a get */
};

enum history_outcome {
    HISTORY_BEGUN,      /* a start line */
    HISTORY_DONE,       /* an acknowledged write or a successful read */
    HISTORY_REFUSED,    /* a write that was certainly not applied, or a failed read */
    HISTORY_UNRESOLVED, /* a write whose outcome is unknown */
    HISTORY_WRONG       /* a read that returned bytes that no client wrote */
};

struct history_line {
    uint64_t op; /* the operation's number in this file */
    uint64_t at_ns;
    uint64_t value;   /* the value's id, or 0 for no record */
    uint64_t hash;    /* the first 8 bytes of the value's content hash */
    uint64_t counter; /* with `writer`, the version, if known */
    uint32_t writer;
    int32_t status;
    uint32_t client;
    uint8_t verb;
    uint8_t outcome;
    uint8_t key_len; /* 0 if the key is unknown */
    uint8_t unused;
    uint8_t key[HISTORY_KEY_MAX];
};
static_assert(sizeof(struct history_line) == 80, "a line has no padding");

/* Creates the file and writes its header. Returns a descriptor in append mode, or -errno. */
int history_file_create(const char *path);
/* Appends the lines with a single write. Terminates the program if that fails. */
void history_file_append(int fd, const struct history_line *lines, size_t count);
/* Reads a whole file and returns its lines, which the caller frees. Prints an error and returns
 * NULL if the file is unreadable or is not a history file. */
struct history_line *history_file_read(const char *path, size_t *ret_count);

/* --- Values ----------------------------------------------------------------------------------- */

/* Generates the value for an id; the caller frees it. The value consists of the id (8 bytes) and
 * fewer than `value_max` further bytes. The id determines the length and the content. */
uint8_t *history_value_make(uint64_t id, size_t value_max, size_t *ret_len);
/* Returns the id of a value, or 0 if no id generates these bytes. */
uint64_t history_value_id(const uint8_t *bytes, size_t len, size_t value_max);
/* Returns the first 8 bytes of a value's content hash. */
uint64_t history_value_hash(const uint8_t *bytes, size_t len);

#endif
