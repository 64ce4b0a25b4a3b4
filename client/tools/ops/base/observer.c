/* observer.c: see observer.h. */
#include "client/tools/ops/base/observer.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <internal/base/hash.h>

#include "client/tools/ops/base/error.h"

void ops_warn(const struct ops_observer *observer, const char *format, ...)
{
    char message[OPS_MESSAGE_MAX];
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof message, format, list);
    va_end(list);
    if (observer != NULL && observer->warning != NULL)
        observer->warning(observer->arg, message);
}

void ops_incomplete(const struct ops_observer *observer, const char *format, ...)
{
    char message[OPS_MESSAGE_MAX];
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof message, format, list);
    va_end(list);
    ops_warn(observer, "%s", message);
    if (observer != NULL && observer->incomplete != NULL)
        observer->incomplete(observer->arg, message);
}

void ops_list(const struct ops_observer *observer, const char *format, ...)
{
    char message[OPS_MESSAGE_MAX];
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof message, format, list);
    va_end(list);
    ops_warn(observer, "%s", message);
    if (observer != NULL && observer->listed != NULL)
        *observer->listed += XXH3_64bits(message, strlen(message));
}

void ops_progress(const struct ops_observer *observer, const struct ops_progress *progress)
{
    if (observer != NULL && observer->progress != NULL)
        observer->progress(observer->arg, progress);
}
