/* master_key.c: `kho key add`, `kho key ls` and `kho key rm`.
 *
 * After a success, each command reads the file, and reports the ids of its keys, or that of the new
 * one. None prints a key. key_file.c makes the changes. */

#include <strings.h>

#include <openssl/crypto.h>
#include <string.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/encryption/key_file.h"

static const char *id_text(const struct master_key *master, struct small_text *text)
{
    snprintf(text->text, sizeof text->text, "%08x", key_id_short(&master->id));
    return text->text;
}

static void print_keys_json(const char *path, const struct keyring *keyring)
{
    struct small_text id;
    json_t *list = abort_if_null(json_array());
    for (uint32_t i = 0; i < keyring->count; i++)
        json_array_append_new(list, json_pack("{s:s, s:b}", "id", id_text(&keyring->keys[i], &id),
                                              "current", i == 0));
    print_json_result(json_pack("{s:o, s:o}", "file", text_json(path, strlen(path)), "keys", list),
                      false);
}

static void print_keys(const struct keyring *keyring)
{
    struct small_text id;
    struct table table = TABLE("ID", "STATE");
    for (uint32_t i = 0; i < keyring->count; i++) {
        table_add(&table, id_text(&keyring->keys[i], &id));
        table_add(&table, i == 0 ? "current" : "old");
    }
    table_print(&table);
    table_fini(&table);
}

static void print_added(const char *path, const struct keyring *keyring)
{
    struct small_text id;
    id_text(&keyring->keys[0], &id);
    if (keyring->count == 1)
        printf("created %s with the master key %s\n", path, id.text);
    else
        printf("added the master key %s to %s; reload its node to rotate to it\n", id.text, path);
    puts("Keep a copy of the file in a safe place. Without it, the data cannot be read.");
}

/* Reports the keys that the file has now. Returns an exit code. */
static int report_keys(const struct args *args, bool added)
{
    struct keyring keyring;
    struct ops_error error;
    if (key_file_read(args->words[0], &keyring, &error) != 0)
        return report_failure(&error);
    if (args_flag(args, "json"))
        print_keys_json(args->words[0], &keyring);
    else if (added)
        print_added(args->words[0], &keyring);
    else
        print_keys(&keyring);
    OPENSSL_cleanse(&keyring, sizeof keyring);
    return EXIT_OK;
}

static int add_run(const struct args *args)
{
    struct ops_error error;
    return key_file_add(args->words[0], &error) == 0 ? report_keys(args, true)
                                                     : report_failure(&error);
}

static int ls_run(const struct args *args)
{
    return report_keys(args, false);
}

static int remove_key(const struct args *args, const struct keyring *keyring)
{
    const char *path = args->words[0];
    struct ops_error error;
    struct small_text id;
    for (uint32_t i = 0; i < keyring->count; i++) {
        if (strcasecmp(id_text(&keyring->keys[i], &id), args->words[1]) != 0)
            continue;

        /* Do not ask for confirmation for the first key: key_file_remove() refuses to remove it. */
        if (i > 0 && !confirm(args,
                              "any data of a node or a backup that still needs key %s would be "
                              "permanently lost",
                              id.text))
            return EXIT_USAGE;
        return key_file_remove(path, &keyring->keys[i].key, &error) == 0 ? EXIT_OK
                                                                         : report_failure(&error);
    }

    /* The message omits the argument, because it may be a key that was given in place of its id. */
    report_message("%s has no key with that id; 'kho key ls' lists the ids", path);
    return EXIT_USAGE;
}

static int rm_run(const struct args *args)
{
    struct keyring keyring;
    struct ops_error error;
    int status = key_file_read(args->words[0], &keyring, &error);
    int code = status == 0 ? remove_key(args, &keyring) : report_failure(&error);
    OPENSSL_cleanse(&keyring, sizeof keyring);
    return code == EXIT_OK ? report_keys(args, false) : code;
}

static const struct option_spec rm_options[] = {
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_key_add = {
    .words = "key add",
    .arguments = "FILE",
    .summary = "Create a key file, or put a new master key first.",
    .details =
        "A master key encrypts the data of a node or a backup. The command creates FILE with "
        "mode 0600 and one random key. If FILE exists, the new key becomes its first and "
        "current key, and the others stay to open older data. A file has at most 8 keys.\n\n"
        "A running node rotates to the new key when it is reloaded. Keep a copy of the file "
        "on another disk than the data, because a lost key cannot be recovered.",
    .examples = "kho key add /etc/kho/master-key",
    .run = add_run,
};
const struct command command_key_ls = {
    .words = "key ls",
    .arguments = "FILE",
    .summary = "List the ids of the master keys in a file.",
    .details =
        "An id reveals nothing about its key. 'kho status --details' and the logs show the same "
        "ids. The command fails if a node would refuse the file.",
    .examples = "kho key ls /etc/kho/master-key",
    .run = ls_run,
};
const struct command command_key_rm = {
    .words = "key rm",
    .arguments = "FILE ID",
    .summary = "Remove an old master key from a file.",
    .details = "The command cannot tell whether any data still needs the key. For a node, "
               "'kho-node check' says which keys its files need. A backup needs the key with which "
               "it was written. The current key cannot be removed.",
    .examples = "kho key rm /etc/kho/master-key 5f0c91ab",
    .options = rm_options,
    .run = rm_run,
};
