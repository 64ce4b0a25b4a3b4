/* history.c: stores the history as a growing array of operations. */
#include "tests/sim/check/history.h"

void history_init(struct history *history, struct sim *sim)
{
    *history = (struct history){.sim = sim};
}

void history_fini(struct history *history)
{
    free(history->ops);
    *history = (struct history){0};
}

uint32_t history_key(struct history *history)
{
    return history->keys++;
}

size_t history_begin(struct history *history, uint32_t key, uint32_t client, enum history_kind kind,
                     uint64_t value)
{
    KHO_ASSERT(key < history->keys);
    if (history->count == history->capacity) {
        history->capacity = history->capacity * 2 + 256;
        history->ops = realloc(history->ops, history->capacity * sizeof *history->ops);
        KHO_ASSERT(history->ops != NULL);
    }
    history->ops[history->count] = (struct history_op){.key = key,
                                                       .client = client,
                                                       .kind = (uint8_t)kind,
                                                       .result = HISTORY_IN_FLIGHT,
                                                       .value = value,
                                                       .begun_ns = history->sim->now_ns,
                                                       .ended_ns = UINT64_MAX};
    return history->count++;
}

void history_end(struct history *history, size_t at, enum history_result result, uint64_t value,
                 struct version version)
{
    KHO_ASSERT(at < history->count);
    struct history_op *op = &history->ops[at];
    if (op->shared && op->result == HISTORY_OK)
        return;
    if (op->shared && result == HISTORY_NO_EFFECT)
        result = HISTORY_IN_DOUBT;
    KHO_ASSERT(op->result == HISTORY_IN_FLIGHT || op->result == HISTORY_IN_DOUBT);
    op->result = (uint8_t)result;
    op->version = version;
    if (op->kind == HISTORY_READ)
        op->value = value;
    op->ended_ns = result == HISTORY_IN_DOUBT ? UINT64_MAX : history->sim->now_ns;
    if (op->exempt)
        history_exempt(history, at);
}

size_t history_observe(struct history *history, uint32_t key, uint32_t client, uint64_t begun_ns,
                       uint64_t value, struct version version)
{
    size_t at = history_begin(history, key, client, HISTORY_READ, 0);
    history->ops[at].begun_ns = begun_ns;
    /* A read that began before the end of a window may have seen an exempt write of its key. */
    for (size_t i = 0; i < at && begun_ns < history->exempt_until_ns; i++)
        history->ops[at].exempt |= history->ops[i].key == key && history->ops[i].exempt;
    history_end(history, at, HISTORY_OK, value, version);
    return at;
}

void history_exempt(struct history *history, size_t at)
{
    KHO_ASSERT(at < history->count);
    struct history_op *op = &history->ops[at];
    op->exempt = true;
    if (op->result != HISTORY_OK)
        return;
    op->result = op->kind == HISTORY_WRITE ? HISTORY_IN_DOUBT : HISTORY_NO_EFFECT;
    if (op->kind == HISTORY_WRITE)
        op->ended_ns = UINT64_MAX;
}

struct version history_highest_acknowledged(const struct history *history, uint32_t key)
{
    struct version highest = {0};
    for (size_t i = 0; i < history->count; i++) {
        const struct history_op *op = &history->ops[i];
        if (op->key == key && op->result == HISTORY_OK)
            highest = version_max(highest, op->version);
    }
    return highest;
}

const struct history_op *history_last_get(const struct history *history, uint32_t key)
{
    for (size_t i = history->count; i-- > 0;) {
        const struct history_op *op = &history->ops[i];
        if (op->key == key && op->kind == HISTORY_READ && op->result == HISTORY_OK &&
            op->client != HISTORY_FEED)
            return op;
    }
    return NULL;
}

const struct history_op *history_write_of(const struct history *history, uint64_t value)
{
    for (size_t i = history->count; i-- > 0;)
        if (history->ops[i].kind == HISTORY_WRITE && history->ops[i].value == value)
            return &history->ops[i];
    return NULL;
}

bool history_maybe_deleted(const struct history *history, uint32_t key, struct version version_min,
                           uint64_t counter_max)
{
    for (size_t i = 0; i < history->count; i++) {
        const struct history_op *op = &history->ops[i];
        if (op->key != key || op->value != 0 || op->result == HISTORY_NO_EFFECT)
            continue;
        if (op->kind == HISTORY_WRITE && version_compare(op->version, (struct version){0}) == 0)
            return true;
        if (version_compare(op->version, version_min) >= 0 && op->version.counter <= counter_max)
            return true;
    }
    return false;
}
