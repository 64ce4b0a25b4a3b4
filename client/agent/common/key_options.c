/* key_options.c: see key_options.h. */
#include "client/agent/common/key_options.h"

#include <sys/prctl.h>

#include "client/cli/util/command.h"
#include "client/cli/util/print.h"

int key_options_load(const struct args *args, struct keyring *ret_keyring)
{
    const struct key_source source = {.file = args_text(args, "key-file"),
                                      .credential = args_text(args, "key-credential"),
                                      .command = args_text(args, "key-command")};
    char error[KEY_SOURCE_ERROR_SIZE];
    if ((source.file != NULL) + (source.credential != NULL) + (source.command != NULL) > 1)
        return report_error(CLI_EUSAGE,
                            "give only one of --key-file, --key-credential and --key-command");
    int rc = key_source_load(&source, ret_keyring, error);
    /* A core dump would put the keys on a disk. */
    if (rc == 0 && ret_keyring->count > 0)
        prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    return rc == 0 ? EXIT_OK : report_error(rc, "%s", error);
}
