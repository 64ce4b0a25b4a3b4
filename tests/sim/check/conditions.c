/* conditions.c: checks what conditions and verdicts promise about one key's history (R8).
 *
 * These checks compare pairs of operations. They therefore name the broken guarantee, and they also
 * work if the search for a linearization gives up. */
#include "tests/sim/check/history.h"

/* Returns the value that clients saw with this version, or HISTORY_SOME_VALUE if none did. */
static uint64_t value_of_version(const struct history_op *ops, size_t count, struct version version)
{
    for (size_t i = 0; i < count; i++)
        if (ops[i].result != HISTORY_NO_EFFECT && ops[i].value != HISTORY_SOME_VALUE &&
            version_compare(ops[i].version, version) == 0)
            return ops[i].value;
    return HISTORY_SOME_VALUE;
}

void conditions_resolve(struct history_op *ops, size_t count)
{
    /* The versions of these writes are known even if their outcomes are not. */
    for (size_t i = 0; i < count; i++) {
        if (ops[i].condition == KHO_IF_NEWER && version_is_zero(ops[i].version))
            ops[i].version = ops[i].if_version;
        if (ops[i].keeps_age && ops[i].result != HISTORY_OK)
            ops[i].version = history_kept_version(&ops[i]);
    }
    for (size_t i = 0; i < count; i++) {
        struct history_op *op = &ops[i];
        if (op->condition == KHO_IF_VERSION)
            op->if_value = value_of_version(ops, count, op->if_version);
        if (op->value != HISTORY_SOME_VALUE)
            continue;
        /* The version of a tombstone is not the version of a record, so it resolves to nothing. */
        uint64_t value = value_of_version(ops, count, op->version);
        op->value = value != 0 ? value : HISTORY_SOME_VALUE;
    }
}

/* Returns what is wrong if a client saw `seen`, given the outcome of `write`, or NULL. */
static const char *contradiction(const struct history_op *write, const struct history_op *seen)
{
    int order = version_compare(seen->version, write->version);
    bool same_value = write->value != 0 && seen->value == write->value;
    if (same_value && write->result == HISTORY_NO_EFFECT)
        return "was reported as not applied, but is visible";
    if (same_value && write->keeps_age && !version_is_zero(seen->version) &&
        version_compare(seen->version, history_kept_version(write)) != 0)
        return "has not kept the record's age";
    if (write->result != HISTORY_OK)
        return NULL;
    if (same_value && order != 0 && !version_is_zero(seen->version)) /* zero means unknown */
        return "has changed its version";
    if (seen->kind == HISTORY_WRITE && order == 0)
        return "has the version of another write";
    if (write->condition != KHO_IF_VERSION)
        return NULL;
    if (seen->condition == KHO_IF_VERSION &&
        version_compare(seen->if_version, write->if_version) == 0)
        return "is one of two successors of a value";
    if (order < 0 && version_compare(seen->version, write->if_version) > 0)
        return "was applied although the key had changed";
    return NULL;
}

void check_conditions(struct history *h, const struct history_op *ops, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct history_op *write = &ops[i];
        for (size_t j = 0; j < count && write->kind == HISTORY_WRITE; j++) {
            const struct history_op *seen = &ops[j];
            const char *problem =
                i != j && seen->result == HISTORY_OK ? contradiction(write, seen) : NULL;
            if (problem == NULL)
                continue;
            sim_fail(h->sim,
                     "key %u: the write of value %llu (version %llu.%u) %s; client %u saw value "
                     "%llu (version %llu.%u) at %.6f",
                     write->key, (unsigned long long)write->value,
                     (unsigned long long)write->version.counter, write->version.writer, problem,
                     seen->client, (unsigned long long)seen->value,
                     (unsigned long long)seen->version.counter, seen->version.writer,
                     (double)seen->ended_ns / 1e9);
            return;
        }
    }
}

/* Returns true if the key may have a tombstone whose version is not below that of the copy. */
static bool copy_may_be_deleted(const struct history *h, const struct history_op *copy)
{
    for (size_t i = 0; i < h->count; i++) {
        const struct history_op *op = &h->ops[i];
        if (op->key == copy->key && op->kind == HISTORY_WRITE && op->value == 0 &&
            op->result != HISTORY_NO_EFFECT &&
            version_compare(op->if_version, copy->if_version) >= 0)
            return true;
    }
    return false;
}

/* Returns true if the reported version, which is zero for absence, meets the write's condition. */
static bool condition_met(const struct history *h, const struct history_op *op,
                          struct version current)
{
    bool absent = version_is_zero(current);
    if (op->condition == KHO_IF_NEWER)
        return absent ? !copy_may_be_deleted(h, op) : version_compare(current, op->if_version) < 0;
    if (op->condition == KHO_IF_VERSION)
        return version_compare(current, op->if_version) == 0;
    return op->condition != KHO_IF_ABSENT || absent;
}

void history_changed(struct history *h, size_t write, struct version current)
{
    const struct history_op op = h->ops[write];
    bool absent = version_is_zero(current);
    if (condition_met(h, &op, current))
        sim_fail(h->sim,
                 "key %u: a write fails with KHO_ECHANGED, but version %llu.%u meets its "
                 "condition",
                 op.key, (unsigned long long)current.counter, current.writer);
    history_observe(h, op.key, op.client, op.begun_ns, absent ? 0 : HISTORY_SOME_VALUE, current);
}
