/* erase.c: `kho erase`, which erases keys or groups and stores their receipts.
 *
 * It reads all keys and checks the receipts' directory before it deletes anything. It then erases
 * as many keys per call as fit into a receipt, and stores each receipt before it goes on, even if
 * the call has failed in the end. The first error stops the command, which is safe to
 * repeat. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "client/cli/erasure/commands.h"
#include "client/cli/erasure/receipt_report.h"
#include "client/cli/util/input.h"
#include "client/cli/util/print.h"
#include "client/ops/erasure/receipt_call.h"
#include "client/ops/erasure/receipt_files.h"

struct erase {
    const struct args *args;
    const char *collection, *directory;
    struct kho_item *items; /* each owns its key */
    size_t count, capacity;
    uint64_t dropped_id; /* of --dropped, or UINT64_MAX */
    struct connection *connection;
    struct receipt_report report;
};

/* --- The keys --------------------------------------------------------------------------------- */

static struct kho_item *add_item(struct erase *erase, const void *key, size_t key_len)
{
    if (erase->count == erase->capacity) {
        erase->capacity = 2 * erase->capacity + 16;
        erase->items =
            exit_if_null(reallocarray(erase->items, erase->capacity, sizeof *erase->items));
    }
    erase->items[erase->count] = (struct kho_item){
        .key = memcpy(exit_if_null(malloc(key_len)), key, key_len), .key_len = key_len};
    return &erase->items[erase->count++];
}

static void clear_items(struct erase *erase)
{
    while (erase->count > 0)
        free((void *)erase->items[--erase->count].key);
}

/* A UUID is added as text here. add_binary_uuids() adds its other meaning. */
static int add_key(struct erase *erase, const char *text)
{
    struct input key;
    int code = input_key(erase->args, text, &key);
    if (code != EXIT_OK)
        return code;
    if (args_flag(erase->args, "escaped"))
        add_item(erase, key.bytes, key.len);
    else
        add_item(erase, text, strlen(text));
    input_fini(&key);
    return EXIT_OK;
}

/* A UUID may name a text key or a key of 16 bytes, and an erasure must miss neither. `separator` is
 * -1 unless groups are erased. If the 16 bytes contain it, they would select an unrelated group. */
static void add_binary_uuids(struct erase *erase, int separator)
{
    if (args_flag(erase->args, "literal") || args_flag(erase->args, "escaped"))
        return;
    for (size_t i = 0, count = erase->count; i < count; i++) {
        char *text = exit_if_null(strndup(erase->items[i].key, erase->items[i].key_len));
        uint8_t uuid[UUID_SIZE];
        bool is_uuid = uuid_parse(text, uuid);
        if (is_uuid && separator >= 0 && memchr(uuid, separator, sizeof uuid) != NULL)
            report_message("%s is erased only as text, because its 16 bytes contain the separator "
                           "and so are not a group",
                           text);
        else if (is_uuid)
            add_item(erase, uuid, sizeof uuid);
        free(text);
    }
}

static int add_key_file(struct erase *erase, const char *path)
{
    FILE *in = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
    if (in == NULL)
        return report_error(-errno, "cannot open %s: %s", path, strerror(errno));
    char *line = NULL;
    size_t capacity = 0;
    int code = EXIT_OK;
    for (ssize_t len; code == EXIT_OK && (len = getline(&line, &capacity, in)) > 0;) {
        len -= line[len - 1] == '\n';
        len -= len > 0 && line[len - 1] == '\r';
        line[len] = '\0';
        if (strlen(line) != (size_t)len)
            code = report_error(
                CLI_EUSAGE, "%s contains a zero byte; write it as %%00, and add --escaped", path);
        else if (len > 0)
            code = add_key(erase, line);
    }
    if (code == EXIT_OK && ferror(in))
        code = report_error(-errno, "cannot read %s: %s", path, strerror(errno));
    free(line);
    if (in != stdin)
        fclose(in);
    return code;
}

static int add_keys(struct erase *erase)
{
    const struct args *args = erase->args;
    int code = args_flag(args, "keys") ? add_key_file(erase, args_text(args, "keys")) : EXIT_OK;
    for (size_t i = 1; i < args->word_count && code == EXIT_OK; i++)
        code = add_key(erase, args->words[i]);
    if (code == EXIT_OK && erase->count == 0)
        return report_error(CLI_EUSAGE, "there is nothing to erase; give keys as arguments, or in "
                                        "a file with --keys");
    return code;
}

/* --- Erasing ---------------------------------------------------------------------------------- */

static int explain_failure(const struct erase *erase, int status, bool has_receipt)
{
    const char *name = erase->collection;
    if (has_receipt)
        return report_error(status,
                            "the keys are deleted, but some statements are missing: %s; continue "
                            "with 'kho receipt check %s --online'",
                            kho_strerror(status), erase->directory);
    switch (status) {
    case KHO_ENOCOLLECTION:
        return report_no_collection(name);
    case KHO_EHELD:
        return report_error(
            status,
            "the collection '%s' is under a legal hold, so its records cannot be "
            "erased; an admin can lift the hold with 'kho collection set %s "
            "--hold off'; if the hold began during this command, some may already be deleted",
            name, name);
    case KHO_EUNSIGNED:
        return report_error(status, "nothing was deleted, because only the nodes of a secured "
                                    "cluster can sign a receipt; see 'kho help cluster init'");
    case KHO_EDENIED:
        return report_error(status, "%s: %s", name, kho_strerror(status));
    default:
        return report_error(status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status,
                            "%s: %s; some records may have been deleted without a receipt, so run "
                            "the same command again",
                            name, cli_strerror(status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status));
    }
}

static int store_receipt(struct erase *erase, const struct kho_receipt *receipt)
{
    char *path = receipt_file_path(erase->directory, receipt);
    int status = receipt_file_write(path, receipt), code = EXIT_OK;
    if (status == 0)
        receipt_report_add(&erase->report, path, receipt);
    else
        code = report_error(status,
                            "the keys are deleted, but %s cannot be written: %s; run the same "
                            "command again to get a receipt",
                            path, strerror(-status));
    free(path);
    return code;
}

static int part_cb(int status, const struct kho_receipt *receipt, void *arg)
{
    struct erase *erase = arg;
    int code = receipt != NULL ? store_receipt(erase, receipt) : EXIT_OK;
    return code == EXIT_OK && status != 0 ? explain_failure(erase, status, receipt != NULL) : code;
}

/* Erases the items, which are keys or groups. If `repeated` is not NULL, only its part of the
 * groups is erased. */
static int erase_items(struct erase *erase, bool groups, const struct kho_receipt *repeated)
{
    size_t limit = groups ? KHO_RECEIPT_GROUPS_MAX : KHO_RECEIPT_KEYS_MAX;
    struct kho_erasure erasure = {.collection = erase->collection,
                                  .part = repeated != NULL ? repeated->part : 0,
                                  .parts = repeated != NULL ? repeated->parts : 1,
                                  .flags = (groups ? KHO_ERASE_GROUPS : 0u) |
                                           (args_flag(erase->args, "now") ? KHO_ERASE_NOW : 0u)};
    int code = EXIT_OK;
    for (size_t at = 0; at < erase->count && code == EXIT_OK; at += limit) {
        erasure.items = erase->items + at;
        erasure.count = erase->count - at < limit ? erase->count - at : limit;
        code = receipt_call_erase_parts(erase->connection, erasure, part_cb, erase);
    }
    return code;
}

/* Returns the collection from the client's map, or zeros if the map lacks it. Stores the cluster's
 * id in `ret_cluster`. */
static struct kho_collection_info find_collection(const struct erase *erase,
                                                  uint8_t ret_cluster[16])
{
    struct kho_cluster_info info = {0};
    connection_refresh_if_missing(erase->connection, erase->collection);
    kho_cluster(erase->connection->client, &info);
    memcpy(ret_cluster, info.cluster, sizeof info.cluster);
    for (size_t i = 0; i < info.collection_count; i++)
        if (strcmp(info.collections[i].name, erase->collection) == 0)
            return info.collections[i];
    return (struct kho_collection_info){0};
}

/* Refuses --group for a collection without groups, and warns if --group seems to be missing. Both
 * mistakes would erase less than the user expects. */
static int erase_given_keys(struct erase *erase)
{
    uint8_t cluster[16];
    struct kho_collection_info collection = find_collection(erase, cluster);
    bool groups = args_flag(erase->args, "group"), has_groups = collection.separator >= 0;
    if (collection.id != 0 && groups && !has_groups)
        return report_error(CLI_EUSAGE,
                            "the collection '%s' has no separator, so it has no groups; name each "
                            "key, without --group",
                            erase->collection);
    const struct kho_item *first = &erase->items[0];
    if (collection.id != 0 && !groups && has_groups &&
        memchr(first->key, collection.separator, first->key_len) == NULL)
        report_message("only the given keys are erased; add --group to erase their groups too");
    add_binary_uuids(erase, groups ? collection.separator : -1);
    return erase_items(erase, groups, NULL);
}

/* --- Repeating an erasure --------------------------------------------------------------------- */

static void add_conditional(struct erase *erase, const void *key, size_t len,
                            struct kho_version version)
{
    struct kho_item *item = add_item(erase, key, len);
    item->condition = KHO_IF_NEWER;
    item->version = version;
}

/* Erases the receipt's keys up to their tombstones, and its groups up to its time, because the copy
 * may have other keys in them. Newer records are kept. */
static int repeat_receipt(struct erase *erase, const struct receipt_file *file, int separator)
{
    enum { COUNTER_TIME_SHIFT = 20 }; /* see struct kho_version */
    const struct kho_receipt *receipt = file->receipt;
    const struct kho_version time = {.counter = receipt->time_ms << COUNTER_TIME_SHIFT};
    const char empty_group = (char)separator;
    if (receipt->group_count > 0 && receipt->separator != separator)
        return report_error(CLI_EUSAGE,
                            "%s erases groups, but the separator of '%s' differs from the original "
                            "collection's; erase the keys with --keys",
                            file->path, erase->collection);
    for (const struct kho_receipt_key *key = receipt->keys;
         key < receipt->keys + receipt->key_count; key++)
        if (!key->superseded && !key->conditional)
            add_conditional(erase, key->key, key->key_len, key->version);
    if (erase->count < receipt->key_count && receipt->group_count == 0)
        report_message(
            "warning: %s is skipped, because it repeats another erasure; use the original receipt",
            file->path);
    int code = erase_items(erase, false, NULL);
    clear_items(erase);
    for (size_t i = 0; i < receipt->group_count; i++) {
        const struct kho_receipt_key *group = &receipt->groups[i];
        if (group->key_len > 0)
            add_conditional(erase, group->key, group->key_len, time);
        else
            add_conditional(erase, &empty_group, 1, time);
    }
    if (code == EXIT_OK)
        code = erase_items(erase, true, receipt);
    clear_items(erase);
    return code;
}

/* Only a name in the receipt's map has an admin's signature. The name of a dropped collection is
 * whatever the client that requested the erasure has written, so the user must confirm its id. */
static bool is_of_source(const struct erase *erase, const struct receipt_file *file,
                         const char *source)
{
    const struct kho_receipt *receipt = file->receipt;
    if (receipt->current_name[0] != '\0')
        return strcmp(receipt->current_name, source) == 0;
    if (strcmp(receipt->collection, source) != 0)
        return false;
    if (receipt->collection_id == erase->dropped_id)
        return true;
    report_message("warning: %s is skipped, because its collection has been dropped, and nothing "
                   "proves that it was named '%s'; if that collection had the id %u, add "
                   "--dropped %u",
                   file->path, source, receipt->collection_id, receipt->collection_id);
    return false;
}

static int erase_from_receipts(struct erase *erase, const struct receipt_files *files)
{
    const char *source =
        args_flag(erase->args, "source") ? args_text(erase->args, "source") : erase->collection;
    uint8_t cluster[16];
    struct kho_collection_info target = find_collection(erase, cluster);
    if (target.id == 0)
        return report_no_collection(erase->collection);
    int code = EXIT_OK;
    size_t used = 0;
    for (size_t i = 0; i < files->count && code == EXIT_OK; i++) {
        const struct kho_receipt *receipt = files->files[i].receipt;
        bool done_here = receipt->collection_id == target.id &&
                         memcmp(receipt->cluster, cluster, 16) == 0 &&
                         receipt->state == KHO_RECEIPT_COMPLETE;
        if (done_here || !is_of_source(erase, &files->files[i], source))
            continue;
        used++;
        code = repeat_receipt(erase, &files->files[i], target.separator);
    }
    if (used == 0)
        return report_error(
            CLI_EUSAGE,
            "%s has no receipt to repeat for a collection named '%s'; either they are complete in "
            "this cluster, or the original collection needs to be named with --source",
            args_text(erase->args, "from-receipt"), source);
    return code;
}

/* One compromised node can sign a receipt with any keys. */
static bool majority_has_signed(const struct kho_receipt *receipt)
{
    size_t nodes = 0, signers = 0;
    for (size_t i = 0; i < receipt->node_count; i++) {
        nodes += receipt->nodes[i].wait != KHO_WAIT_LOST_DIRECTORY;
        signers += receipt->nodes[i].time_ms != 0;
    }
    return signers > nodes / 2;
}

static int load_receipts(const struct args *args, struct receipt_files *files)
{
    if (args->word_count > 1 || args_flag(args, "keys") || args_flag(args, "group"))
        return report_error(CLI_EUSAGE, "--from-receipt supplies the keys, so give no others, and "
                                        "omit --group");
    const char *ca = receipt_ca(args);
    int code =
        ca != NULL ? receipt_files_require(files, args_text(args, "from-receipt"), ca) : EXIT_USAGE;
    for (size_t i = 0; i < files->count && code == EXIT_OK; i++) {
        const struct receipt_file *file = &files->files[i];
        if (file->status != 0)
            code = receipt_report_invalid(&(struct receipt_report){0}, file->path, file->status,
                                          file->error);
        else if (file->receipt->collection[0] != '\0' && !majority_has_signed(file->receipt))
            code =
                report_error(KHO_ERECEIPT,
                             "too few nodes have signed %s, so it may be forged; if it is genuine, "
                             "repeat the original 'kho erase', which also deletes newer records",
                             file->path);
    }
    return code;
}

/* --- The command ------------------------------------------------------------------------------ */

/* The command repeats the options that select the cluster, which may be a mirror's target. */
static void print_next_command(const struct erase *erase)
{
    static const char *const options[] = {"cluster", "dir", "certs"};
    printf("The records are deleted. Follow their erasure with:\n  kho receipt check %s --online",
           erase->directory);
    for (size_t i = 0; i < sizeof options / sizeof *options; i++)
        if (args_given(erase->args, options[i]))
            printf(" --%s %s", options[i], args_text(erase->args, options[i]));
    putchar('\n');
}

static int erase_connected(struct erase *erase, const struct receipt_files *files)
{
    int status = receipt_directory_create(erase->directory);
    if (status != 0)
        return report_error(status,
                            "nothing was deleted, because no receipt can be stored in %s: %s",
                            erase->directory, strerror(-status));
    receipt_report_init(&erase->report, erase->args);
    int code = files->count > 0 ? erase_from_receipts(erase, files) : erase_given_keys(erase);
    receipt_report_fini(&erase->report);
    if (code == EXIT_OK && erase->report.open > 0 && !args_flag(erase->args, "json"))
        print_next_command(erase);
    return code;
}

static int erase_run(const struct args *args)
{
    struct erase erase = {.args = args,
                          .collection = args->words[0],
                          .directory = args_text(args, "receipt"),
                          .dropped_id = UINT64_MAX};
    struct receipt_files files = {0};
    if (erase.directory == NULL)
        return report_error(CLI_EUSAGE, "name the directory for the receipt with --receipt DIR");
    if (!args_number(args, "dropped", 1, UINT32_MAX, &erase.dropped_id))
        return EXIT_USAGE;
    int code = args_flag(args, "from-receipt") ? load_receipts(args, &files) : add_keys(&erase);
    if (code == EXIT_OK)
        erase.connection = connection_open(args, &code);
    if (erase.connection != NULL)
        code = erase_connected(&erase, &files);
    connection_close(erase.connection);
    receipt_files_fini(&files);
    clear_items(&erase);
    free(erase.items);
    return code;
}

static const struct option_spec erase_options[] = {
    {"receipt", "DIR", "Store the receipt in this directory, which may hold others (required)."},
    {"group", NULL, "Erase the whole group of each key, such as all records of one person."},
    {"keys", "FILE", "Read keys from FILE, one per line; '-' is standard input."},
    {"now", NULL, "Start the nodes' rewrites at once, instead of within a day (admins only)."},
    {"from-receipt", "DIR", "Repeat these receipts' erasures in a copy, or in their own cluster."},
    {"source", "NAME", "With --from-receipt: the original collection (default: COLLECTION)."},
    {"dropped", "ID", "With --from-receipt: confirm the id of the original, if it was dropped."},
    RECEIPT_CA_OPTION,
    {"escaped", NULL, "In keys, %XX stands for one byte."},
    {"literal", NULL, "A key in the form of a UUID is only that text."},
    {"show-keys", NULL, "List the erased keys and groups."},
    {NULL, NULL, NULL},
};

const struct command command_erase = {
    .words = "erase",
    .arguments = "COLLECTION [KEY...]",
    .summary = "Erase records from all disks, with a receipt.",
    .details =
        "The records are deleted at once. Each node then rewrites the files that may hold their "
        "values, which starts within a day. 'kho receipt check' shows when all nodes have "
        "finished. The command needs a secured cluster and the right 'erase', and works while a "
        "majority of the nodes is up. A legal hold blocks it.\n\n"
        "A receipt holds up to 4,096 keys in clear, and more keys get several receipts. A key in "
        "the form of a UUID erases both that text and its 16 bytes. The command is safe to repeat, "
        "but it then also erases what has been written to the keys since.",
    .examples = "kho erase citizens 001099012345 --group --receipt receipts\n"
                "kho erase citizens --keys keys.txt --receipt receipts --now\n"
                "kho erase citizens --from-receipt receipts --receipt mirror-receipts",
    .options = erase_options,
    .words_min = 1,
    .words_max = -1,
    .run = erase_run,
};
