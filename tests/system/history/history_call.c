/* history_call.c: makes and records calls. Each result must satisfy the contract in kho.h; a
 * violation is printed and counted as unexpected. kho-history-check checks whether the results are
 * consistent with each other. */
#include "tests/system/history/history_call.h"

#include <time.h>

#include <kho/blocking.h>

enum { RETRIES_MAX = 6, RETRY_MS = 300, REPORTS_MAX = 20 };

uint64_t call_clock_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

void call_sleep_ms(uint64_t ms)
{
    struct timespec span = {.tv_sec = (time_t)(ms / 1000), .tv_nsec = (long)(ms % 1000) * 1000000};
    nanosleep(&span, NULL);
}

/* --- Counting --------------------------------------------------------------------------------- */

static void count_status(struct tally *tally, int status, uint64_t times)
{
    for (size_t i = 0; i < STATUSES_MAX; i++) {
        if (tally->times[i] != 0 && tally->statuses[i] != status)
            continue;
        tally->statuses[i] = status;
        tally->times[i] += times;
        return;
    }
    KHO_ASSERT(!"more than STATUSES_MAX distinct statuses");
}

void tally_add(struct tally *to, const struct tally *from)
{
    to->calls += from->calls;
    to->operations += from->operations;
    to->acknowledged += from->acknowledged;
    to->refused += from->refused;
    to->in_doubt += from->in_doubt;
    to->resolved += from->resolved;
    to->read += from->read;
    to->absent += from->absent;
    to->failed_reads += from->failed_reads;
    to->wrong += from->wrong;
    to->unexpected += from->unexpected;
    to->slowest = from->slowest > to->slowest ? from->slowest : to->slowest;
    for (size_t i = 0; i < STATUSES_MAX && from->times[i] != 0; i++)
        count_status(to, from->statuses[i], from->times[i]);
}

void tally_print(const struct tally *t)
{
    const struct {
        const char *name;
        uint64_t count;
    } rows[] = {
        {"calls", t->calls},
        {"operations", t->operations},
        {"refused", t->refused},
        {"acknowledged", t->acknowledged},
        {"in_doubt", t->in_doubt},
        {"resolved", t->resolved},
        {"read", t->read},
        {"absent", t->absent},
        {"wrong", t->wrong},
        {"failed_reads", t->failed_reads},
        {"unexpected", t->unexpected},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(rows); i++)
        printf("\"%s\": %llu, ", rows[i].name, (unsigned long long)rows[i].count);
    printf("\"slowest\": %.3f, \"statuses\": {", t->slowest);
    for (size_t i = 0; i < STATUSES_MAX && t->times[i] != 0; i++) {
        const char *name = kho_error_name(t->statuses[i]);
        printf("%s\"%s\": %llu", i > 0 ? ", " : "", name != NULL ? name : "errno",
               (unsigned long long)t->times[i]);
    }
    printf("}");
}

static void report_failure(struct caller *caller, const struct call_item *item, const char *what,
                           int status)
{
    if (caller->tally.unexpected++ < REPORTS_MAX)
        fprintf(stderr, "client %u, op %llu: %s: %s\n", caller->number,
                (unsigned long long)item->op, what, kho_strerror(status));
}

/* --- History lines ---------------------------------------------------------------------------- */

static bool is_read(enum history_verb verb)
{
    return verb == HISTORY_GET || verb == HISTORY_STAT || verb == HISTORY_LIST;
}

static struct history_line history_line_for(const struct caller *caller, enum history_verb verb,
                                            const struct call_item *item, uint64_t at_ns)
{
    struct history_line line = {.op = item->op,
                                .at_ns = at_ns,
                                .value = item->value_id,
                                .hash = item->hash,
                                .client = caller->number,
                                .verb = (uint8_t)verb,
                                .outcome = HISTORY_BEGUN,
                                .key_len = (uint8_t)item->key_len};
    memcpy(line.key, item->key, item->key_len);
    return line;
}

static void record_start(struct caller *caller, struct call *call)
{
    struct history_line lines[CALL_ITEMS_MAX];
    for (size_t i = 0; i < call->count; i++) {
        struct call_item *item = &call->items[i];
        item->op = atomic_fetch_add(caller->next_op, 1);
        item->value_id = item->hash = 0;
        item->value = NULL;
        item->retry = false;
        if (call->verb == HISTORY_PUT || call->verb == HISTORY_APPEND) {
            item->value_id = atomic_fetch_add(caller->next_value, 1);
            item->value = history_value_make(item->value_id, caller->value_max, &item->value_len);
            item->hash = history_value_hash(item->value, item->value_len);
        }
        lines[i] = history_line_for(caller, call->verb, item, call_clock_ns());
    }
    history_file_append(caller->file, lines, call->count);
    caller->tally.operations += call->count;
}

/* --- Results ---------------------------------------------------------------------------------- */

static void copy_result(struct history_line *line, const struct kho_result *r)
{
    line->status = r->status;
    line->counter = r->version.counter;
    line->writer = r->version.writer;
}

static void record_read(struct caller *caller, struct history_line *line, struct call_item *item,
                        const struct kho_result *r)
{
    struct tally *tally = &caller->tally;
    copy_result(line, r);
    item->status = r->status;
    if (r->status != 0 && r->status != KHO_ENOTFOUND) {
        line->outcome = HISTORY_REFUSED;
        tally->failed_reads++;
        count_status(tally, r->status, 1);
        return;
    }
    line->outcome = HISTORY_DONE;
    tally->absent += r->status != 0;
    tally->read += r->status == 0;
    if (r->status != 0)
        return;
    line->hash = kho_load64(r->hash);
    if (line->verb == HISTORY_STAT)
        return;
    line->value = history_value_id(r->value, r->value_len, caller->value_max);
    if (line->value == 0 || line->hash != history_value_hash(r->value, r->value_len)) {
        line->outcome = HISTORY_WRONG;
        tally->wrong++;
        fprintf(stderr, "client %u, op %llu: read bytes that no client wrote\n", caller->number,
                (unsigned long long)line->op);
    }
}

static void record_write(struct caller *caller, struct history_line *line, struct call_item *item,
                         const struct kho_result *r)
{
    struct tally *tally = &caller->tally;
    bool was_in_doubt = item->retry;
    bool repeated = was_in_doubt && r->status == item->status; /* it counts once per write */
    copy_result(line, r);
    item->status = r->status;
    item->retry = r->outcome == KHO_IN_DOUBT;
    line->outcome = r->outcome == KHO_APPLIED       ? HISTORY_DONE
                    : r->outcome == KHO_NOT_APPLIED ? HISTORY_REFUSED
                                                    : HISTORY_UNRESOLVED;
    if ((r->outcome == KHO_APPLIED) != (r->status == 0) ||
        (r->outcome == KHO_IN_DOUBT && r->status != KHO_EINDOUBT && r->status != KHO_EUNDECIDABLE))
        report_failure(caller, item, "the status contradicts the outcome", r->status);
    if (r->status == KHO_ENOTAPPLIED && !was_in_doubt)
        report_failure(caller, item, "a write without a token got a verdict", r->status);
    if (line->verb == HISTORY_APPEND && item->key_len == 0 && r->key != NULL && r->key_len == 16) {
        memcpy(item->key, r->key, 16);
        memcpy(line->key, r->key, 16);
        item->key_len = line->key_len = 16;
    }
    if (r->outcome == KHO_APPLIED && item->key_len == 0)
        report_failure(caller, item, "an append was acknowledged without a key", r->status);
    if (r->outcome == KHO_APPLIED && line->counter == 0)
        report_failure(caller, item, "a write was acknowledged without a version", r->status);
    if (item->retry)
        item->token = r->token;
    tally->acknowledged += r->outcome == KHO_APPLIED;
    tally->refused += r->outcome == KHO_NOT_APPLIED;
    tally->in_doubt += item->retry && !was_in_doubt;
    tally->in_doubt -= !item->retry && was_in_doubt;
    tally->resolved += !item->retry && was_in_doubt;
    if (r->status != 0 && !repeated)
        count_status(tally, r->status, 1);
}

/* Records that the whole call was refused, so this attempt had no effect. */
static void call_refused(struct caller *caller, const struct call *call, int error)
{
    struct history_line lines[CALL_ITEMS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < call->count; i++) {
        if (call->items[i].retry)
            continue; /* the write remains in doubt */
        lines[count] = history_line_for(caller, call->verb, &call->items[i], call_clock_ns());
        lines[count].outcome = HISTORY_REFUSED;
        lines[count++].status = error;
        caller->tally.refused += !is_read(call->verb);
        caller->tally.failed_reads += is_read(call->verb);
    }
    count_status(&caller->tally, error, 1);
    if (count > 0)
        history_file_append(caller->file, lines, count);
}

/* --- Calls ------------------------------------------------------------------------------------ */

/* Returns 0 if the call has results, or the error with which it failed as a whole. */
static int call_execute(struct caller *caller, const struct call *call,
                        struct kho_completion *ret_results)
{
    static const enum kho_operation operations[] = {[HISTORY_PUT] = KHO_OP_PUT,
                                                    [HISTORY_DEL] = KHO_OP_DEL,
                                                    [HISTORY_APPEND] = KHO_OP_APPEND,
                                                    [HISTORY_GET] = KHO_OP_GET,
                                                    [HISTORY_STAT] = KHO_OP_STAT};
    struct kho_item items[CALL_ITEMS_MAX];
    memset(items, 0, sizeof items);
    for (size_t i = 0; i < call->count; i++) {
        const struct call_item *item = &call->items[i];
        items[i] = (struct kho_item){.key = item->key_len > 0 ? item->key : NULL,
                                     .key_len = item->key_len,
                                     .value = item->value,
                                     .value_len = item->value != NULL ? item->value_len : 0,
                                     .token = item->retry ? &item->token : NULL};
    }
    (void)kho_blocking_batch(caller->client, operations[call->verb], caller->collection, items,
                             call->count, caller->deadline_ms, ret_results);
    return ret_results->status < 0 ? ret_results->status : 0;
}

/* Makes one attempt and records its results. Returns false if the whole call was refused. */
static bool attempt(struct caller *caller, struct call *call)
{
    struct history_line lines[CALL_ITEMS_MAX];
    struct kho_completion results;
    uint64_t begun = call_clock_ns();
    int error = call_execute(caller, call, &results);
    uint64_t ended = call_clock_ns();
    double seconds = (double)(ended - begun) / 1e9;
    caller->tally.calls++;
    caller->tally.slowest = seconds > caller->tally.slowest ? seconds : caller->tally.slowest;
    if (error == 0 && results.count != call->count) {
        report_failure(caller, &call->items[0],
                       "the number of results differs from the number of items", 0);
        error = KHO_EINTERNAL;
    }
    if (error != 0) {
        call_refused(caller, call, error);
        kho_completions_release(&results, 1);
        return false;
    }
    for (size_t i = 0; i < call->count; i++) {
        lines[i] = history_line_for(caller, call->verb, &call->items[i], ended);
        if (is_read(call->verb))
            record_read(caller, &lines[i], &call->items[i], &results.records[i]);
        else
            record_write(caller, &lines[i], &call->items[i], &results.records[i]);
    }
    kho_completions_release(&results, 1);
    history_file_append(caller->file, lines, call->count);
    return true;
}

/* Keeps about two thirds of the writes in doubt for a retry, and frees the other items. */
static void keep_in_doubt(struct caller *caller, struct call *call)
{
    size_t kept = 0;
    for (size_t i = 0; i < call->count; i++) {
        struct call_item *item = &call->items[i];
        bool again = item->retry && item->key_len > 0 && kho_random_below(&caller->random, 3) > 0;
        if (again)
            call->items[kept++] = *item;
        else
            free(item->value);
    }
    call->count = kept;
}

void call_run(struct caller *caller, struct call *call)
{
    struct call retry;
    record_start(caller, call);
    bool accepted = attempt(caller, call);
    retry = *call;
    for (int tries = 0; accepted && tries < RETRIES_MAX; tries++) {
        keep_in_doubt(caller, &retry);
        if (retry.count == 0)
            break;
        call_sleep_ms(kho_random_below(&caller->random, RETRY_MS));
        accepted = attempt(caller, &retry);
    }
    for (size_t i = 0; i < retry.count; i++)
        free(retry.items[i].value);
}

void call_record_listed(struct caller *caller, uint64_t begun_ns, const uint8_t *key,
                        size_t key_len, const struct kho_result *r)
{
    static const struct kho_result none = {.status = KHO_ENOTFOUND};
    struct call_item item = {.key_len = key_len, .op = atomic_fetch_add(caller->next_op, 1)};
    struct history_line lines[2];
    memcpy(item.key, key, key_len);
    lines[0] = history_line_for(caller, HISTORY_LIST, &item, begun_ns);
    lines[1] = history_line_for(caller, HISTORY_LIST, &item, call_clock_ns());
    record_read(caller, &lines[1], &item, r != NULL ? r : &none);
    history_file_append(caller->file, lines, 2);
    caller->tally.operations++;
}
