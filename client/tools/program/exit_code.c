/* exit_code.c: see exit_code.h. */
#include "client/tools/program/exit_code.h"

#include <kho/error.h>

#include "client/tools/ops/base/error.h"

static int exit_code_for_class(enum kho_error_class error_class)
{
    switch (error_class) {
    case KHO_CLASS_NOT_FOUND:
        return EXIT_NO_RECORD;
    case KHO_CLASS_INVALID:
        return EXIT_USAGE;
    case KHO_CLASS_UNAVAILABLE:
        return EXIT_UNAVAILABLE;
    case KHO_CLASS_IN_DOUBT:
    case KHO_CLASS_UNDECIDABLE:
        return EXIT_IN_DOUBT;
    case KHO_CLASS_DENIED:
        return EXIT_DENIED;
    case KHO_CLASS_DAMAGED:
        return EXIT_DAMAGE;
    default:
        return EXIT_OTHER;
    }
}

int exit_code_for_status(int status)
{
    switch (status) {
    case 0:
        return EXIT_OK;
    case KHO_ENOCOLLECTION:
    case OPS_ENONODE:
    case OPS_ENOLOCAL:
        return EXIT_NO_TARGET;
    case OPS_EUSAGE:
        return EXIT_USAGE;
    case KHO_ERESOLVE:
        return EXIT_UNAVAILABLE;
    case KHO_ECHANGED:
        return EXIT_CHANGED;
    case OPS_EUNHEALTHY:
        return EXIT_DEGRADED;
    default:
        return exit_code_for_class(kho_error_classify(status));
    }
}
