/* erase.c: `kho erase`, which reads all keys before ops/erasure deletes anything. */
#include <stdlib.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/named_keys.h"
#include "client/tools/cli/erasure/receipt_report.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/erasure/erase.h"

/* Prints the command that tracks the erasure, with the user's options that select the cluster. */
static void print_next_command(const struct args *args, size_t key_count)
{
    char *options = cluster_options_text(args);
    puts(key_count == 0 ? "No key matched, so no record was deleted."
                        : "If the keys had records, those are deleted.");
    printf("Follow the erasure with:\n  kho receipt advance %s%s\n",
           shell_path(args_text(args, "receipt")).text, options);
    free(options);
}

static void stored_cb(const char *path, const struct kho_receipt *receipt, void *report)
{
    receipt_report_add(report, path, receipt);
}

/* Any other failure, such as a damaged record or a dropped collection, does not stop an erasure. */
static int find_cb(void *erase, bool groups, const struct kho_item *keys, size_t count,
                   bool *ret_found)
{
    int rc = erase_look_up(erase, groups, keys, count, ret_found);
    return rc == KHO_EUNAVAILABLE || rc == KHO_EDEADLINE ? rc : rc != 0;
}

static int check_keys(const struct args *args, struct erase *erase, const struct named_keys *keys)
{
    connection_refresh_if_missing(erase->connection, erase->collection);
    const struct kho_collection_info *collection =
        connection_collection(erase->connection, erase->collection);

    const struct key_evidence evidence = {.find = find_cb,
                                          .arg = erase,
                                          .separator =
                                              collection != NULL ? collection->separator : -1,
                                          .absence = "has no record"};
    return named_keys_check(keys, args, &evidence);
}

static int erase_connected(const struct args *args, struct erase *erase, bool uuids)
{
    struct receipt_report *report = erase->arg;
    struct ops_error error;

    receipt_report_init(report, args);
    int status = erase_keys(erase, args_flag(args, "group"), uuids, &error);
    receipt_report_fini(report);
    if (status == 0 && report->open > 0 && !args_flag(args, "json"))
        print_next_command(args, report->keys);
    return status != 0 ? report_failure(&error) : EXIT_OK;
}

static int erase_run(const struct args *args)
{
    /* erase_connected() initialises the report, which it reaches through `arg`. */
    struct receipt_report report;
    struct erase erase = {.collection = args->words[0],
                          .directory = args_text(args, "receipt"),
                          .now = args_flag(args, "now"),
                          .accept_absent = args_flag(args, "accept-absent"),
                          .observer = &terminal_observer,
                          .stored = stored_cb,
                          .arg = &report};
    if (erase.directory == NULL)
        return report_error(OPS_EUSAGE, "name the directory for the receipt with --receipt DIR");

    struct named_keys keys = {.count = 0};
    int code = named_keys_read(&keys, args, 1);
    if (code == EXIT_OK && keys.count == 0)
        code = report_error(OPS_EUSAGE, "there is nothing to erase; give keys as arguments, or in "
                                        "a file with --keys-from");
    for (size_t i = 0; i < keys.count; i++)
        erase_add_key(&erase, keys.items[i].key, keys.items[i].key_len);

    if (code == EXIT_OK)
        erase.connection = connection_open(args, &code);
    if (erase.connection != NULL)
        code = check_keys(args, &erase, &keys);
    if (erase.connection != NULL && code == EXIT_OK)
        code = erase_connected(args, &erase, keys.uuids);

    connection_close(erase.connection);
    erase_fini(&erase);
    named_keys_fini(&keys);
    return code;
}

static const struct option_spec erase_options[] = {
    {"receipt", "DIR", "Store the receipt in this directory, which may hold others (required)."},
    {"group", NULL, "Each KEY is the name of a group, such as all records of one person."},
    {"keys-from", "FILE", "Read keys from FILE, one per line; '-' is standard input."},
    {"accept-absent", NULL,
     "Also erase the keys of which the cluster has no record, because backups may have one."},
    {"now", NULL, "Start the nodes' recompactions at once, instead of within a day (admins only)."},
    {"escaped", NULL, "In keys, %XX stands for one byte."},
    {"literal", NULL,
     "Erase the keys as they are, even if they seem mistyped. A UUID is then only its text."},
    {"show-keys", NULL, "List the erased keys and groups."},
    {NULL, NULL, NULL},
};

const struct command command_erase = {
    .words = "erase",
    .arguments = "COLLECTION [KEY...]",
    .summary = "Erase records from all disks, with a receipt.",
    .details =
        "The records are deleted at once, also in the collection's restored copies and in the "
        "trash. A ledger "
        "keeps them out of every later restore, and passes the erasure on to mirrors. Each node "
        "then recompacts the files that may hold their "
        "values, which starts within a day. 'kho receipt advance' shows when all nodes have "
        "finished. The command needs a secured cluster and the right 'erase', and works while a "
        "majority of the nodes is up. It refuses records that a legal hold preserves. It is also "
        "refused in a mirror's copy, in a restored copy whose original is in use, and in a dropped "
        "copy while any relative is in use.\n\n"
        "All keys are checked before any is erased. If the cluster has no record or tombstone of "
        "one, the exit code is 1. It is 2 if that key seems mistyped, for example if a spreadsheet "
        "has dropped its leading zeros.\n\n"
        "The name of an object also erases its replaced and unfinished uploads. "
        "A receipt holds up to 4,096 keys in clear, and more keys get several receipts. A key in "
        "the form of a UUID erases both that text and its 16 bytes. With --group, bytes that "
        "contain the separator are no group, so they are erased as a key, with a further receipt. "
        "The command is safe to repeat, but it then also erases what has been written to the keys "
        "since.",
    .examples = "kho erase citizens 001099012345 --group --receipt receipts\n"
                "kho erase citizens --keys-from keys.txt --receipt receipts --now",
    .options = erase_options,
    .run = erase_run,
};
