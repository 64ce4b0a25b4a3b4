/* key_options.c: see key_options.h. */
#include "client/tools/program/key_options.h"

#include <sys/prctl.h>

int key_options_load(const struct args *args, struct keyring *ret_keyring, struct ops_error *error)
{
    const struct key_source source = {.file = args_text(args, "key-file"),
                                      .credential = args_text(args, "key-credential"),
                                      .command = args_text(args, "key-command")};
    char problem[KEY_SOURCE_ERROR_SIZE];
    if ((source.file != NULL) + (source.credential != NULL) + (source.command != NULL) > 1)
        return ops_fail(error, OPS_EUSAGE,
                        "give only one of --key-file, --key-credential and --key-command");
    int rc = key_source_load(&source, ret_keyring, problem);
    /* Disable core dumps, which would write the keys to a disk. */
    if (rc == 0 && ret_keyring->count > 0)
        prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    return rc == 0 ? 0 : ops_fail(error, rc, "%s", problem);
}
