/* key_options.h: the options with which a command or a job gets its master keys. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_KEY_OPTIONS_H
#define KHO_CLIENT_TOOLS_PROGRAM_KEY_OPTIONS_H

#include <internal/program/args.h>
#include <internal/security/key_source.h>

#include "client/tools/ops/base/error.h"

/* Entries for a command's table of options. `use` says what the command does with the keys. */
#define KEY_OPTIONS(use)                                                                           \
    {"key-file", "FILE", use " the master keys in FILE (see 'kho key add')."},                     \
        {"key-credential", "NAME", "Like --key-file, for a systemd credential."},                  \
        {"key-command", "COMMAND", "Like --key-file, for the output of a shell command."}

/* Reads the keys. The keyring is empty if none of the options is given. */
int key_options_load(const struct args *args, struct keyring *ret_keyring, struct ops_error *error);

#endif
