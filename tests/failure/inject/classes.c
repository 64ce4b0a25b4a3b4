/* classes.c: defines the classes of injected failure. There is one for the node's allocations, one
 * for the client's, and one for each pair of an I/O operation (op) and a way in which it can fail.
 */
#include "tests/failure/inject/classes.h"

#include "client/lib/base/op.h"
#include "node/base/op.h"

#include <errno.h>

struct outcome {
    const char *name;
    int error;
};

static void add(struct failure_class *classes, uint32_t *count, enum failure_point point,
                uint8_t kind, const char *name, const struct outcome *outcome)
{
    KHO_ASSERT(*count < CLASSES_MAX);
    struct failure_class *class = &classes[(*count)++];
    *class = (struct failure_class){.point = point, .kind = kind, .error = outcome->error};
    snprintf(class->name, sizeof class->name, "%s.%s", name, outcome->name);
}

struct op_class {
    const char *name;
    uint8_t kind;
    bool shorten, changes; /* whether it can transfer too few bytes; whether it modifies the disk */
};

static bool can_fail_with(const struct op_class *op, int error)
{
    if (error == FAILURE_SHORT)
        return op->shorten;
    return error != FAILURE_DONE || op->changes;
}

uint32_t classes_all(struct failure_class *ret)
{
    static const struct outcome none = {"allocation", -ENOMEM};
    static const struct outcome disk[] = {
        {"EIO", -EIO},          {"ENOSPC", -ENOSPC},      {"ECANCELED", -ECANCELED},
        {"late", FAILURE_LATE}, {"short", FAILURE_SHORT}, {"done", FAILURE_DONE}};
    static const struct outcome sends[] = {{"ECONNRESET", -ECONNRESET}, {"EPIPE", -EPIPE}};
    static const struct outcome connects[] = {{"ECONNREFUSED", -ECONNREFUSED},
                                              {"ETIMEDOUT", -ETIMEDOUT}};
    static const struct op_class ops[] = {
        {"open", OP_OPEN, false, true},     {"allocate", OP_ALLOCATE, false, true},
        {"read", OP_READ, true, false},     {"write", OP_WRITE, true, true},
        {"sync", OP_SYNC, false, true},     {"rename", OP_RENAME, false, true},
        {"unlink", OP_UNLINK, false, true}, {"sync-dir", OP_SYNC_DIR, false, true},
        {"space", OP_SPACE, false, false},  {"close", OP_CLOSE_FILE, false, false}};
    uint32_t count = 0;
    add(ret, &count, FAILURE_NODE_HEAP, 0, "node", &none);
    add(ret, &count, FAILURE_CLIENT_HEAP, 0, "client", &none);
    for (size_t i = 0; i < KHO_COUNT_OF(ops); i++)
        for (size_t k = 0; k < KHO_COUNT_OF(disk); k++)
            if (can_fail_with(&ops[i], disk[k].error))
                add(ret, &count, disk[k].error == FAILURE_LATE ? FAILURE_LATENESS : FAILURE_DISK,
                    ops[i].kind, ops[i].name, &disk[k]);
    for (size_t k = 0; k < KHO_COUNT_OF(sends); k++)
        add(ret, &count, FAILURE_NODE_NET, OP_SEND, "node-send", &sends[k]);
    for (size_t k = 0; k < KHO_COUNT_OF(sends); k++)
        add(ret, &count, FAILURE_CLIENT_NET, CLIENT_OP_SEND, "client-send", &sends[k]);
    for (size_t k = 0; k < KHO_COUNT_OF(connects); k++)
        add(ret, &count, FAILURE_CLIENT_NET, CLIENT_OP_CONNECT, "client-connect", &connects[k]);
    return count;
}
