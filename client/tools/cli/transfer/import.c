/* import.c: `kho import` stores the records of a file, or of standard input, in a collection. */
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/family.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/cli/transfer/common.h"
#include "client/tools/ops/base/consent.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/copy/collection_name.h"
#include "client/tools/ops/format/format_reader.h"
#include "client/tools/ops/identity/identity.h"
#include "client/tools/ops/transfer/import.h"
#include "client/tools/program/key_options.h"

enum { FIRST_KEYS = 3 };

/* Returns true if a file's name has this suffix, perhaps before that of gzip. */
static bool has_suffix(const char *file, const char *suffix)
{
    const size_t len = strlen(file) - (transfer_has_gzip_suffix(file) ? strlen(".gz") : 0);
    const size_t suffix_len = strlen(suffix);
    return len >= suffix_len && strncasecmp(file + len - suffix_len, suffix, suffix_len) == 0;
}

/* Returns the delimiter that the format or the file's name implies, or 0. */
static char name_delimiter(const struct format *format, const char *file)
{
    if (format == &format_tsv || has_suffix(file, ".tsv"))
        return '\t';
    if (has_suffix(file, ".psv"))
        return '|';
    return has_suffix(file, ".csv") ? ',' : '\0';
}

/* Fails if the file's name does not show how to read it, although it is a known kind of file. */
static bool check_name(const struct args *args, const char *file)
{
    if (args_flag(args, "format") || args_flag(args, "delimiter"))
        return true;

    if (transfer_is_workbook(file))
        return args_fail(args, "%s is a workbook; save its sheet as \"CSV UTF-8\", and import that",
                         file);
    if (has_suffix(file, ".parquet"))
        return args_fail(args, "%s " FORMAT_IS_PARQUET, file);
    if (has_suffix(file, ".txt"))
        return args_fail(args,
                         "%s may be a table or plain text; give --format csv for a table with any "
                         "delimiter, or --format lines to store each line under its number",
                         file);
    return true;
}

/* Fills in the options that say how to parse the file. Returns false after printing an error. */
static bool parse_format_options(const struct args *args, struct import_options *options)
{
    struct splitter_options *splitter = &options->splitter;
    splitter->source = args->words[1];
    if (!check_name(args, splitter->source))
        return false;

    splitter->format = transfer_format(args, splitter->source, splitter->csv.delimiter);
    splitter->name_delimiter = name_delimiter(splitter->format, splitter->source);
    splitter->key_field = args_text(args, "key");
    splitter->no_header = args_flag(args, "no-header");
    splitter->force_header = args_flag(args, "header");
    splitter->allow_multiline = args_flag(args, "accept-multiline");
    splitter->literal = args_flag(args, "literal");
    splitter->bare_marks = args_flag(args, "unmark");
    splitter->csv.backslashes = args_flag(args, "backslash-escapes");
    splitter->csv.no_quotes = args_flag(args, "no-quotes");
    splitter->csv.allow_ragged = args_flag(args, "accept-ragged");
    options->encoding = args_text(args, "encoding");

    if (splitter->format == NULL)
        return false;
    if (options->encoding != NULL && !format_reader_knows_encoding(options->encoding))
        return args_fail(args, "unknown encoding '%s': use a name from 'iconv -l', or binary",
                         options->encoding);

    return true;
}

/* Opens the file. Returns 0, or an exit code after printing an error. */
static int open_source(struct import_options *options)
{
    const char *file = options->splitter.source;
    options->fd = strcmp(file, "-") == 0 ? STDIN_FILENO : open(file, O_RDONLY | O_CLOEXEC);
    struct stat stat;
    if (options->fd < 0 || fstat(options->fd, &stat) != 0 || S_ISDIR(stat.st_mode)) {
        int error = options->fd >= 0 && S_ISDIR(stat.st_mode) ? EISDIR : errno;
        report_error(-error, "cannot read %s: %s", file, strerror(error));
        return EXIT_OTHER;
    }
    return 0;
}

/* Prints the first keys, which show whether the file was split as its author has meant. */
static void print_first_keys(const struct import_result *result)
{
    struct key_text key;
    for (size_t i = 0; i < result->key_count && i < FIRST_KEYS; i++)
        printf("%s'%s'", i == 0 ? "first keys: " : ", ",
               key_escape(result->keys[i].bytes, result->keys[i].len, &key));
    if (result->key_count > 0)
        putchar('\n');
}

static void print_counts(const struct import_counts *counts)
{
    struct table table = TABLE(">RECORDS", ">STORED", ">SKIPPED", ">REPEATED", ">FAILED", ">BYTES",
                               ">TIME", ">RECORDS/S");
    struct small_text text;
    table_add(&table, human_count(counts->records, &text));
    table_add(&table, human_count(counts->stored, &text));
    table_add(&table, human_count(counts->skipped, &text));
    table_add(&table, human_count(counts->repeated, &text));
    table_add_marked(&table, human_count(counts->failed, &text),
                     counts->failed > 0 ? MARK_BAD : MARK_NONE);
    table_add(&table, human_bytes(counts->bytes, &text));
    table_add(&table, human_seconds(counts->seconds, &text));
    table_add(&table, human_count(counts->seconds > 0
                                      ? (uint64_t)((double)counts->records / counts->seconds)
                                      : counts->records,
                                  &text));

    table_print(&table);
    table_fini(&table);
}

static bool has_delimiter(const struct csv_dialect *dialect)
{
    return *dialect->delimiter != *CSV_NO_DELIMITER &&
           (dialect->columns > 1 || dialect->allow_ragged);
}

/* Prints the CSV file's delimiter and key column, and the row that was skipped as its header. */
static void print_layout(const struct csv_layout *layout)
{
    enum { SHOWN_MAX = 200 };
    struct key_text text;
    const char *name = csv_delimiter_name(layout->dialect.delimiter);
    if (has_delimiter(&layout->dialect))
        printf("delimiter '%s', key in column %s, ",
               isprint((uint8_t)*name) && name[1] == '\0' ? name
                                                          : bytes_escape(name, strlen(name), &text),
               layout->key);
    else
        printf("one column, ");
    if (layout->header == NULL)
        puts("no header");
    else
        printf("header: %s%s\n",
               bytes_escape(layout->header,
                            layout->header_len < SHOWN_MAX ? layout->header_len : SHOWN_MAX, &text),
               layout->header_len > SHOWN_MAX ? "..." : "");
}

static void print_preview(const struct import_result *result)
{
    struct table table = TABLE(">LINE", "KEY");
    struct key_text key;
    struct small_text records, repeated, failed;
    for (size_t i = 0; i < result->key_count; i++) {
        table_addf(&table, "%llu", (unsigned long long)result->keys[i].line);
        table_add(&table, key_escape(result->keys[i].bytes, result->keys[i].len, &key));
    }
    if (result->key_count > 0)
        table_print(&table);
    table_fini(&table);
    printf("dry run: %s record%s, %s repeated, %s failed; nothing was written\n",
           human_count(result->counts.records, &records), plural(result->counts.records),
           human_count(result->counts.repeated, &repeated),
           human_count(result->counts.failed, &failed));
}

static void print_result_json(const struct import_result *result, bool dry_run)
{
    const struct import_counts *counts = &result->counts;
    const struct csv_layout *layout = &result->layout;
    json_t *json = abort_if_null(
        json_pack("{s:I, s:I, s:I, s:I, s:I, s:I, s:f}", "records", (json_int_t)counts->records,
                  "stored", (json_int_t)counts->stored, "skipped", (json_int_t)counts->skipped,
                  "repeated", (json_int_t)counts->repeated, "failed", (json_int_t)counts->failed,
                  "bytes", (json_int_t)counts->bytes, "seconds", counts->seconds));
    json_object_set_new(json, "erased", json_integer((json_int_t)counts->erased));
    json_object_set_new(json, "registered", json_integer((json_int_t)counts->registered));
    json_object_set_new(json, "kept_earlier", json_integer((json_int_t)counts->kept_earlier));

    /* Only a CSV file has columns. */
    if (layout->dialect.columns > 0)
        json_object_set_new(
            json, "delimiter",
            has_delimiter(&layout->dialect)
                ? text_json(layout->dialect.delimiter, strlen(layout->dialect.delimiter))
                : json_null());
    if (layout->header != NULL)
        json_object_set_new(json, "header",
                            json_stringn((char *)layout->header, layout->header_len));

    json_t *keys = abort_if_null(json_array());
    struct key_text key;
    for (size_t i = 0; i < result->key_count && (dry_run || i < FIRST_KEYS); i++)
        json_array_append_new(
            keys, json_string(key_escape(result->keys[i].bytes, result->keys[i].len, &key)));
    if (dry_run)
        json_object_set_new(json, "dry_run", json_true());
    json_object_set_new(json, "keys", keys);
    print_json_result(json, false);
}

static void print_result(const struct args *args, const struct import_result *result)
{
    bool dry_run = args_flag(args, "plan");
    struct small_text erased;
    if (result->counts.erased > 0 && args_flag(args, "skip-erased"))
        report_message("warning: left out %s erased record%s; remove them from the file too",
                       human_count(result->counts.erased, &erased), plural(result->counts.erased));
    else if (result->counts.erased > 0)
        report_message("warning: left out %s erased record%s; add --skip-erased if that is right, "
                       "or --reinstate%s if all these people have registered again; if only some "
                       "have, import those from a file of their own",
                       human_count(result->counts.erased, &erased), plural(result->counts.erased),
                       consent_option(&terminal_observer).text);
    if (args_flag(args, "json")) {
        print_result_json(result, dry_run);
        return;
    }
    if (result->layout.dialect.columns > 0)
        print_layout(&result->layout);
    if (dry_run) {
        print_preview(result);
        return;
    }
    print_first_keys(result);
    print_counts(&result->counts);
}

/* A note can show that another family has had the collection's name before. An old file may be that
 * family's, so this adds its ledger to the guard. Returns 0 or an error. */
static int consider_renamed(struct guard *guard, struct ops_error *error)
{
    struct connection *connection = guard->connection;
    uint64_t vacated = 0;
    int rc = names_find_vacancy(connection, guard->collection, &vacated, error);
    if (rc != 0 || vacated == 0 ||
        family_akin(vacated, ledger_dataset_of(connection, guard->collection)))
        return rc;
    return ledger_load(&guard->view.found, connection, vacated, error);
}

/* Reads the ledgers of the collection. Returns 0 or an error. */
static int load_ledger(const struct args *args, struct import_options *options,
                       struct ops_error *error)
{
    struct guard *guard = options->guard;
    connection_refresh(guard->connection);

    /* Only an admin can read the notes on renames. */
    int rc = 0;
    if (role_check(args, "certs", ROLES_ADMIN, &(struct ops_error){0}) == 0)
        rc = consider_renamed(guard, error);
    if (rc == 0)
        rc = guard_check(guard, NULL, 0, error);

    /* Without the right `list`, the import is a series of a service's puts. */
    if (rc == KHO_EDENIED && options->reinstate) {
        options->guard = NULL;
        return 0;
    }

    if (rc == KHO_EDENIED)
        ops_detail(error,
                   "nothing was imported, because erased records could return; ask an admin for "
                   "the right 'list' on '%s', or add --reinstate if all records are new",
                   guard->collection);
    return rc;
}

static bool is_out_of_service(const struct kho_collection_info *collection)
{
    return collection != NULL &&
           (collection->fenced || collection->state == KHO_COLLECTION_MIRRORED);
}

/* Fails if the collection takes no writes, or cannot be created. A plan tries neither. */
static int check_writable(const struct args *args, struct connection *connection, const char *name,
                          struct ops_error *error)
{
    /* A seed's map may be older than a promotion. */
    if (is_out_of_service(connection_collection(connection, name)))
        connection_refresh(connection);

    const struct kho_collection_info *collection = connection_collection(connection, name);
    if (is_out_of_service(collection))
        return ops_fail(error, KHO_EDENIED,
                        "%s is fenced or a mirror's copy; import into the site that is in service",
                        name);
    if (collection != NULL)
        return 0;

    /* connection_collection_id() has refreshed the map, because the collection is missing. */
    int rc =
        collection_name_valid(name, strlen(name)) ? connection->refresh_error : KHO_ECOLLECTIONNAME;

    if (rc != 0)
        return ops_fail(error, rc, "collection %s: %s", name, ops_strerror(rc));

    /* A plan creates nothing, so it must predict the refusal of the name. */
    rc = role_check(args, "certs", ROLES_ADMIN, error);
    return rc != 0 ? rc : names_choose_dataset(connection, name, NULL, &(uint64_t){0}, error);
}

/* Lets the saved header of a CSV collection name the key's column, unless the options do. The name
 * goes into `buffer`. Returns 0 or an error of the cluster. */
static int adopt_saved_key(struct connection *connection, struct import_options *options,
                           char buffer[KEY_TEMPLATE_SIZE], struct ops_error *error)
{
    struct splitter_options *splitter = &options->splitter;
    const char *key = splitter->key_field;
    if (!format_is_csv(splitter->format) || options->create || splitter->no_header ||
        (key != NULL && (splitter->force_header || strpbrk(key, "0123456789") == NULL)))
        return 0;

    struct csv_layout layout;
    int rc = csv_layout_load(connection, options->collection, &layout, error);
    if (csv_layout_name_key(&layout, key, buffer))
        splitter->key_field = buffer;
    free(layout.header);

    /* A service may import without a grant on the headers. */
    if (rc == 0 || rc == KHO_EDENIED)
        return 0;
    return ops_fail(error, rc, "cannot read the saved header of %s: %s; name the key with --key",
                    options->collection, kho_strerror(rc));
}

/* Connects to the cluster, imports the file and prints the result. Returns an exit code. */
static int import_into_cluster(const struct args *args, struct import_options *options,
                               struct import_result *ret_result)
{
    const char *name = options->collection;
    struct ops_error error;
    int code;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;

    /* The guard keeps erased records from returning through the import (R14.11). */
    struct guard guard = {
        .connection = connection, .collection = name, .view.observer = &terminal_observer};
    char saved_key[KEY_TEMPLATE_SIZE];
    options->guard = &guard;
    options->reinstate = args_flag(args, "reinstate");
    options->listed = args_text(args, "listed");
    options->accept_lost_files = args_flag(args, "accept-lost-files");
    options->skip_erased = args_flag(args, "skip-erased");
    options->create = connection_collection_id(connection, name) == 0;
    if (options->create && !args_flag(args, "create")) {
        code = report_error(
            KHO_ENOCOLLECTION,
            "the cluster has no collection %s: add --create, or run 'kho collection create %s%s'",
            name, shell_dashes(name), shell_word(name).text);
    } else if (!options->create && connection_has_objects(connection, name)) {
        code = report_error(OPS_EUSAGE,
                            "%s holds objects, which cannot be imported; use 'kho put', or an S3 "
                            "tool such as 'aws s3 sync'",
                            name);
    } else if (check_writable(args, connection, name, &error) != 0 ||
               load_ledger(args, options, &error) != 0 ||
               adopt_saved_key(connection, options, saved_key, &error) != 0) {
        code = report_failure(&error);
    } else {
        /* `erasable` makes each write pass the guard. An insecure cluster cannot erase records, so
         * it needs that only if its ledger already has entries. */
        struct kho_map map;
        bool insecure =
            topology_map(connection->client, &map) && rules_counts(&map).level == KHO_SECURITY_OFF;
        options->erasable = !insecure || !ledger_view_is_empty(&guard.view);
        code = import_run(connection, options, ret_result, &error) == 0 ? EXIT_OK
                                                                        : report_failure(&error);
        print_result(args, ret_result);
    }

    /* The caller's options outlive these local variables. */
    options->guard = NULL;
    options->splitter.key_field = NULL;
    guard_fini(&guard);
    connection_close(connection);
    return code;
}

static int import_command(const struct args *args)
{
    struct record_failures failures = {0};
    struct import_options options = {.collection = args->words[0],
                                     .failed = record_failed_cb,
                                     .arg = &failures,
                                     .observer = &terminal_observer};
    struct ops_error error;
    struct import_result result = {0};

    if (reserved_check(options.collection, &error) != 0)
        return report_failure(&error);
    if (!args_number(args, "rate", 1, 1000000000, &options.rate) ||
        !parse_format_options(args, &options))
        return EXIT_USAGE;

    options.plan = args_flag(args, "plan");
    options.store_all = args_flag(args, "no-compare");
    options.replace = args_flag(args, "yes");
    options.if_absent = args_flag(args, "if-absent");

    options.drop_expiry = args_flag(args, "no-expiry");
    options.allow_duplicates = args_flag(args, "accept-duplicates");
    options.allow_malformed = args_flag(args, "accept-malformed");
    if (key_options_load(args, &options.keyring, &error) != 0)
        return report_failure(&error);

    int code = open_source(&options);
    if (code == 0 && options.plan && !target_is_named(args)) {
        report_message("no cluster is given, so only the file is checked");
        code = import_dry_run(&options, &result, &error) == 0 ? EXIT_OK : report_failure(&error);
        print_result(args, &result);
    } else if (code == 0) {
        code = import_into_cluster(args, &options, &result);
    }

    free(result.layout.header);
    if (options.fd > STDIN_FILENO)
        close(options.fd);
    return more_serious_exit_code(code, failures.exit_code);
}

static const struct option_spec import_options_table[] = {
    {"format", "FORMAT", "One of the formats above (default: guessed from the name of FILE)."},
    {"key", "FIELD",
     "The field that holds the key (default: id, or the column of the collection's last CSV "
     "import). In JSON it may be a path such as doc.code. A template such as "
     "'{citizen}/tax/{year}' composes the key from several fields. It also replaces the keys of a "
     "JSON export. Letter case, Unicode form and white space do not matter in a name."},
    {"plan", NULL,
     "Check the file, show its first keys, and compare it with the collection if a cluster is "
     "given. Nothing is written."},
    {"accept-duplicates", NULL, "Accept repeated keys, and keep the last record of each."},
    {"accept-malformed", NULL,
     "Skip the invalid records, and store the others. The exit code is still 6."},
    {"literal", NULL,
     "Take each key exactly as it is written. In CSV, every apostrophe and backslash is text."},
    {"unmark", NULL,
     "CSV: remove the apostrophes that an export of kho 0.6.0 has put before formulas."},
    {"encoding", "NAME",
     "For example WINDOWS-1258, or binary (default: UTF-8, or that of a byte order mark)."},
    {"delimiter", "TEXT",
     "CSV: up to 8 bytes, tab or none (default: the comma, semicolon, tab or | of the header)."},
    {"header", NULL,
     "CSV: all rows below the header are records, even if one looks like a footer or another "
     "header. If --key is a column number, the first row is the header."},
    {"no-header", NULL,
     "CSV: the first row is a record, and --key is a column number (default: 1). It needs "
     "--delimiter, unless the file's name ends with .csv, .tsv or .psv."},
    {"backslash-escapes", NULL,
     "CSV: a backslash escapes the next character, as in the exports of MySQL and MariaDB, and in "
     "PostgreSQL's text format."},
    {"accept-multiline", NULL, "CSV: accept a quoted field whose lines look like complete rows."},
    {"no-quotes", NULL, "CSV: treat a quote as an ordinary character."},
    {"accept-ragged", NULL, "CSV: accept rows with more or fewer columns than the header."},
    {"create", NULL, "Create the collection if it does not exist."},
    {"no-expiry", NULL, "Drop the expiry times that a file of the format records has."},
    {"rate", "N", "Import at most N records per second."},
    BULK_RATE_OPTION,
    {"yes", NULL, "Replace the records that the collection has with a different value."},
    {"if-absent", NULL, "Skip each key that has a record, even one with a different value."},
    {"no-compare", NULL,
     "Store every record, and replace any existing one, without comparing them."},
    {"skip-erased", NULL, "Exit with 0 although erased keys are left out. This erases nothing."},
    {"reinstate", NULL,
     "Store the records that an earlier import has listed as erased, as new registrations."},
    {"listed", "DIGEST",
     "Confirm those keys, with the digest that the earlier import has printed. If FILE has other "
     "erased keys, all stay erased, and are listed again. FILE must not be a pipe."},
    {"accept-lost-files", NULL,
     "Import a .kho file although this cluster lacks the ledger of its collection, so that erased "
     "records may return."},
    KEY_OPTIONS("Decrypt an encrypted export with"),
    {NULL, NULL, NULL},
};

const struct command command_import = {
    .words = "import",
    .arguments = "COLLECTION FILE|-",
    .summary = "Store the records of a file in a collection.",
    .details =
        "A record's value is its raw bytes, without the final line break. The formats and their "
        "keys are:\n"
        "deb822\tDebian control stanzas, separated by empty lines. The key is the Package field, "
        "or --key.\n"
        "json, jsonl\tJSON lines or a top-level array. The key is the member id, or --key.\n"
        "csv, tsv\tDelimited text. The key is the column id, or --key. The header is the first row "
        "with that name, within 64 KiB.\n"
        "lines\tPlain lines. The key is the file name and the line number, such as notes.log:17.\n"
        "records\tKeys and values as 'kho export' writes them (.kho).\n\n"
        "A file, but not a pipe, may be compressed with gzip. Keys are trimmed, and one that a "
        "spreadsheet has altered is invalid. A file with an invalid record stores nothing, and a "
        "pipe stores only the records above it. If "
        "several records have the same key, only the last is kept. In both cases the exit code is "
        "6.\n\n"
        "Records that the cluster already has with the same value are skipped, so a second "
        "run resumes an interrupted one. A record with a different value is replaced only with "
        "--yes. The import uses up to 48 bytes of memory per key.\n\n"
        "Erased keys are left out and named. Each one that nevertheless has the "
        "file's value is reported. In both cases the exit code is 8, unless a record has failed. "
        "A .kho file shows which records were written after their key's last erasure, and those "
        "are imported. The erasures of its original collection apply too, if that is in this "
        "cluster, and its records keep their ages for a retention.",
    .examples = "kho import people people.csv --key id --create --plan\n"
                "kho import people people.csv --key id --create\n"
                "kho import notes notes.kho",
    .options = import_options_table,
    .rules = OPTION_RULES(
        {"listed", OPTION_REQUIRES, "reinstate"}, {"header", OPTION_EXCLUDES, "no-header"},
        {"unmark", OPTION_EXCLUDES, "literal"}, {"accept-multiline", OPTION_EXCLUDES, "no-quotes"},
        {"skip-erased", OPTION_EXCLUDES, "reinstate"}, {"if-absent", OPTION_EXCLUDES, "yes"},
        {"if-absent", OPTION_EXCLUDES, "no-compare"}),
    .run = import_command,
};
