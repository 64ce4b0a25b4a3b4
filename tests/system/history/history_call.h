/* history_call.h: makes a libkho call for several records, records its start and its end in a
 * history file (history_file.h), and counts the results. */
#ifndef KHO_TESTS_SYSTEM_HISTORY_HISTORY_CALL_H
#define KHO_TESTS_SYSTEM_HISTORY_HISTORY_CALL_H

#include "tests/system/history/history_file.h"

#include <stdatomic.h>

#include <internal/base/base.h>
#include <kho/blocking.h>

enum { CALL_ITEMS_MAX = 64, STATUSES_MAX = 24 };

/* The counts of one thread's results. */
struct tally {
    uint64_t calls, operations;
    uint64_t acknowledged, refused, in_doubt; /* writes, by their final outcome */
    /* Writes in doubt whose outcome a retry with the token settled. */
    uint64_t resolved;
    uint64_t read, absent, failed_reads, wrong;
    uint64_t unexpected;          /* results that violate the contract in kho.h */
    double slowest;               /* duration of the slowest call, in seconds */
    int statuses[STATUSES_MAX];   /* the statuses seen, other than 0 and KHO_ENOTFOUND */
    uint64_t times[STATUSES_MAX]; /* how often each of `statuses` occurred */
};
void tally_add(struct tally *to, const struct tally *from);
/* Prints the members of a JSON object, without the braces. */
void tally_print(const struct tally *tally);

/* The state that all calls of one thread share. */
struct caller {
    struct kho_blocking *client;
    const char *collection;
    uint32_t number, deadline_ms;
    size_t value_max;
    int file;
    _Atomic uint64_t *next_op, *next_value;
    struct kho_random random;
    struct tally tally;
};

struct call_item {
    uint8_t key[HISTORY_KEY_MAX];
    size_t key_len; /* 0 for an append that has no key yet */
    uint64_t op, value_id, hash;
    uint8_t *value;
    size_t value_len;
    struct kho_token token;
    bool retry; /* the write is in doubt, and a retry passes the token */
    int status; /* set when the call has completed */
};

struct call {
    enum history_verb verb;
    size_t count;
    struct call_item items[CALL_ITEMS_MAX];
};

uint64_t call_clock_ns(void);
void call_sleep_ms(uint64_t ms);
/* Makes the call and records it in the history. A random subset of the writes in doubt is retried
 * with their tokens. On return, the items hold their statuses and keys, including the keys of
 * appends. */
void call_run(struct caller *caller, struct call *call);
/* Records one record of a listing as a read that started at `begun_ns` and ends now. `r` is NULL if
 * the key was not listed. */
void call_record_listed(struct caller *caller, uint64_t begun_ns, const uint8_t *key,
                        size_t key_len, const struct kho_result *r);

#endif
