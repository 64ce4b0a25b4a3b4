/* error.c: see error.h. */
#include "client/tools/ops/base/error.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <kho/error.h>

const char *ops_strerror(int status)
{
    if (status == KHO_ENOCOLLECTION)
        return "the cluster has no such collection; 'kho ls' lists the collections, and 'kho "
               "trash ls' the dropped ones";
    if (status == -ENOTUNIQ)
        return "this name keeps the erasures of a renamed collection or of a copy; choose another "
               "name, or, for the same people, use 'kho collection create --copy-of'";
    if (status == -EXFULL)
        return "the cluster map cannot remember more former names and released holds; make room "
               "with 'kho trash forget'";
    if (status == -EMEDIUMTYPE)
        return "objects cannot replace records, and records cannot replace objects; drop or "
               "rename the collection that has the name";
    return kho_strerror(status);
}

const char *status_code_name(int status)
{
    switch (status) {
    case 0:
        return "OK";
    case OPS_EUSAGE:
        return "EUSAGE";
    case OPS_ENONODE:
        return "ENONODE";
    case OPS_ENOLOCAL:
        return "ENOLOCAL";
    case OPS_EUNHEALTHY:
        return "EUNHEALTHY";
    case OPS_EFOREIGN:
        return "EFOREIGN";
    case OPS_EOPEN:
        return "EOPEN";
    default:
        break;
    }
    const char *name = kho_error_name(status);
    if (name == NULL)
        name = strerrorname_np(-status);
    return name != NULL ? name : "EFAILED";
}

int ops_fail(struct ops_error *error, int status, const char *format, ...)
{
    struct ops_error failure = {.status = status};
    va_list list;
    va_start(list, format);
    vsnprintf(failure.message, sizeof failure.message, format, list);
    va_end(list);
    if (error != NULL)
        *error = failure;
    return status;
}

void ops_detail(struct ops_error *error, const char *format, ...)
{
    char line[OPS_MESSAGE_MAX];
    va_list list;
    va_start(list, format);
    vsnprintf(line, sizeof line, format, list);
    va_end(list);
    if (error != NULL && strlen(error->details) + strlen(line) + 1 < sizeof error->details)
        strcat(strcat(error->details, line), "\n");
}

int ops_no_collection(struct ops_error *error, const char *name)
{
    return ops_fail(error, KHO_ENOCOLLECTION, "%s: %s", name, ops_strerror(KHO_ENOCOLLECTION));
}

int ops_no_node(struct ops_error *error, const char *name)
{
    return ops_fail(error, OPS_ENONODE, "the map has no node %s; 'kho status' lists the nodes",
                    name);
}
