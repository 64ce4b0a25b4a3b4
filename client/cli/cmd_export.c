/* cmd_export.c: export: writes the records of a collection, by a scan or in listing order, in a
 * format that import reads back.
 *
 * A record whose bytes don't make a record of the format is told and left out; the export goes on
 * and ends with EXIT_OTHER. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "cli.h"
#include "connect.h"
#include "format.h"
#include "print.h"
#include "progress.h"
#include "whole.h"

enum { PAGE = 2000, TOLD_MAX = 10 };

struct exporting {
    const struct args *args;
    const struct format *format;
    struct splitter judge;
    struct progress progress;
    FILE *out;
    struct kho_scan *scan;    /* NULL: it is listed, */
    struct kho_cursor cursor; /* from here on */
    uint64_t memory;          /* of the scan; 0: the default */
    uint64_t records, bytes, unfit, other_keys, failed;
    bool header_due;
    bool page_done, end;
    int status;
    int write_error;
    int exit;
};

static void put_out(struct exporting *ex, const void *bytes, size_t len)
{
    if (ex->out == stdout)
        print_bytes(bytes, len); /* print_flush() tells what went wrong */
    else if (len > 0 && ex->write_error == 0 && fwrite(bytes, 1, len, ex->out) < len)
        ex->write_error = errno != 0 ? errno : EIO;
}

/* A header row for csv: import takes the first row for one. Without names to give, the columns are
 * numbered after the first record. */
static void put_header(struct exporting *ex, const struct kho_result *first)
{
    const char *given = args_text(ex->args, "header");
    if (given != NULL && *given != '\0') {
        put_out(ex, given, strlen(given));
    } else {
        const uint8_t *bytes = first->value;
        bool quoted = false;
        size_t columns = 1;
        for (size_t i = 0; i < first->value_len; i++) {
            quoted ^= bytes[i] == '"';
            columns += bytes[i] == ',' && !quoted;
        }
        for (size_t i = 1; i <= columns; i++) {
            char name[32];
            int len = snprintf(name, sizeof name, "%scolumn%zu", i > 1 ? "," : "", i);
            put_out(ex, name, (size_t)len);
        }
    }
    put_out(ex, "\n", 1);
    ex->header_due = false;
}

static void tell(struct exporting *ex, const struct kho_result *result, const char *cause)
{
    struct key_text key;
    progress_clear(&ex->progress);
    if (ex->unfit + ex->failed <= TOLD_MAX)
        say("%s/%s: %s", ex->args->words[0], key_escape(result->key, result->key_len, &key), cause);
    else if (ex->unfit + ex->failed == TOLD_MAX + 1)
        say("further records that can't be written are counted only");
}

static void export_record(struct exporting *ex, const struct kho_result *result)
{
    if (result->status != 0) {
        ex->failed++;
        ex->exit = exit_worse(ex->exit, exit_of(result->status));
        tell(ex, result, kho_strerror(result->status));
        return;
    }
    struct format_record record = {.key = result->key,
                                   .key_len = result->key_len,
                                   .value = result->value,
                                   .value_len = result->value_len};
    enum format_fit fit = ex->format == &format_records ? FORMAT_FITS /* any bytes do */
                                                        : format_fit(&ex->judge, &record);
    if (fit == FORMAT_UNFIT) {
        char cause[FORMAT_MESSAGE_MAX + 80];
        ex->unfit++;
        ex->exit = exit_worse(ex->exit, EXIT_OTHER);
        snprintf(cause, sizeof cause,
                 "left out, it makes no record of %s: %s; try another --format", ex->format->name,
                 ex->judge.message);
        tell(ex, result, cause);
        return;
    }
    ex->other_keys += fit == FORMAT_OTHER_KEY;
    if (ex->header_due)
        put_header(ex, result);
    uint8_t lead[FORMAT_LEAD_MAX];
    if (ex->format->lead != NULL)
        put_out(ex, lead, ex->format->lead(&record, lead));
    put_out(ex, result->value, result->value_len);
    put_out(ex, ex->format->separator, strlen(ex->format->separator));
    ex->records++;
    ex->bytes += result->value_len;
}

static void page_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    int done, void *arg)
{
    struct exporting *ex = arg;
    (void)client;
    ex->page_done = true;
    ex->status = status;
    for (size_t i = 0; status == 0 && i < count; i++)
        export_record(ex, &results[i]);
    ex->end = done != 0;
    progress_draw(&ex->progress, ex->records, ex->bytes, 0);
}

static void listed_cb(struct kho *client, int status, const struct kho_result *results,
                      size_t count, const struct kho_cursor *next, int done, void *arg)
{
    struct exporting *ex = arg;
    ex->cursor = *next;
    page_cb(client, status, results, count, done, arg);
}

static int page_ask(struct exporting *ex, const struct connection *connection)
{
    ex->page_done = false;
    if (ex->scan != NULL)
        return kho_scan_next(connection->client, ex->scan, connection->deadline_ms, page_cb, ex,
                             NULL);
    return kho_list(connection->client, ex->args->words[0], &ex->cursor, PAGE, KHO_LIST_WITH_VALUES,
                    connection->deadline_ms, listed_cb, ex, NULL);
}

/* All pages. 0 or an exit code. */
static int run_pages(struct exporting *ex, struct connection *connection)
{
    bool flushed = true;
    if (!args_flag(ex->args, "ordered"))
        ex->status = kho_scan_open(connection->client, ex->args->words[0], ex->memory, &ex->scan);
    while (ex->status == 0 && !ex->end && ex->write_error == 0 && flushed) {
        ex->status = page_ask(ex, connection);
        if (ex->status == 0)
            connection_wait(connection, &ex->page_done);
        flushed = ex->out != stdout || print_flush();
    }
    kho_scan_close(connection->client, ex->scan);
    if (!flushed)
        return EXIT_OTHER;
    /* Where some couldn't be read it is left out: nobody shall take the file for whole. */
    if (ex->status == 0 && ex->failed == 0 && ex->format->last != NULL) {
        char last[64];
        int len = snprintf(last, sizeof last, "%s%llu\n", ex->format->last,
                           (unsigned long long)ex->records);
        put_out(ex, last, (size_t)len);
    }
    progress_clear(&ex->progress);
    if (ex->status != 0)
        say("%s: %s", ex->args->words[0], kho_strerror(ex->status));
    return exit_worse(ex->exit, exit_of(ex->status));
}

/* `ret_kept`: the records are in a file. */
static int export_to_file(struct exporting *ex, struct connection *connection, const char *file,
                          bool *ret_kept)
{
    struct whole whole;
    int rc = whole_open(&whole, file);
    if (rc != 0) {
        say("can't write %s: %s", file, kho_strerror(rc));
        return EXIT_OTHER;
    }
    static char buffer[256 << 10]; /* a page of records in one system call */
    ex->out = whole.out;
    setvbuf(ex->out, buffer, _IOFBF, sizeof buffer);
    int code = run_pages(ex, connection);
    bool lacks = ex->format->last != NULL && ex->failed > 0 && ex->write_error == 0;
    if (lacks && ex->status == 0 && whole.part != NULL) {
        say("%s stays as it was: what could be read is in %s", file, whole.part);
        rc = whole_leave(&whole);
    } else {
        rc = whole_close(&whole, ex->write_error != 0 ? -ex->write_error : ex->status);
    }
    if (rc != 0 && rc != ex->status) {
        say("can't write %s: %s", file, kho_strerror(rc));
        code = EXIT_OTHER;
    }
    *ret_kept = rc == 0;
    return code;
}

/* What was written; on stderr when the records went to standard output. */
static void report(const struct exporting *ex, bool to_file)
{
    struct small_text count, size;
    if (args_flag(ex->args, "json") && to_file)
        print_json(json_pack("{s:I, s:I, s:I, s:I, s:I}", "records", (json_int_t)ex->records,
                             "bytes", (json_int_t)ex->bytes, "unfit", (json_int_t)ex->unfit,
                             "failed", (json_int_t)ex->failed, "other_keys",
                             (json_int_t)ex->other_keys),
                   false);
    else if (to_file)
        printf("%s records, %s\n", human_count(ex->records, &count), human_bytes(ex->bytes, &size));
    if (ex->unfit + ex->failed > 0)
        say("%s records were left out", human_count(ex->unfit + ex->failed, &count));
    if (ex->other_keys > 0)
        say("%s records will get another key when this is imported: theirs isn't in the key's "
            "field (--key)",
            human_count(ex->other_keys, &count));
}

static int export_run(const struct args *args)
{
    const char *file = args->word_count > 1 ? args->words[1] : "-";
    const char *name = args_text(args, "format");
    bool to_file = strcmp(file, "-") != 0;
    struct exporting ex = {.args = args, .out = stdout};
    int code;
    ex.format = name != NULL ? format_find(name) : to_file ? format_guess(file) : NULL;
    if (ex.format == NULL) {
        say("give --format, one of %s%s%s", format_names(), name != NULL ? ", not " : "",
            name != NULL ? name : "");
        return EXIT_USAGE;
    }
    struct splitter_options judge = {
        .format = ex.format, .key_field = args_text(args, "key"), .no_header = true};
    if (ex.format->no_fields != NULL && judge.key_field != NULL) {
        say("--key %s: %s", judge.key_field, ex.format->no_fields);
        return EXIT_USAGE;
    }
    bool csv = ex.format == &format_csv;
    if (csv && judge.key_field != NULL && (*judge.key_field < '1' || *judge.key_field > '9')) {
        say("--key of a csv export is a column's number from 1, not '%s'", judge.key_field);
        return EXIT_USAGE;
    }
    if (!args_size(args, "memory", &ex.memory))
        return EXIT_USAGE;
    ex.header_due = csv && !args_flag(args, "no-header");
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    connection_seek(connection, args->words[0]);
    splitter_init(&ex.judge, &judge);
    progress_init(&ex.progress, "export", 0);
    bool kept = true;
    code = to_file ? export_to_file(&ex, connection, file, &kept) : run_pages(&ex, connection);
    splitter_fini(&ex.judge);
    connection_close(connection);
    if (kept)
        report(&ex, to_file);
    return code;
}

static const struct option_spec export_options[] = {
    {"format", "FORMAT", "deb822, jsonl, csv, lines or records; guessed from the file's name"},
    {"key", "FIELD", "the field that import will take for the key, to be checked"},
    {"header", "ROW", "csv: the header row (default column1,column2,…)"},
    {"no-header", NULL, "csv: write no header row; import it with --no-header"},
    {"ordered", NULL, "in the order of key hashes, the same each time; slower"},
    {"memory", "SIZE", "at most, 30 bytes a record of a shard; less is slower (default 512M)"},
    {NULL, NULL, NULL},
};

const struct command command_export = {
    .words = "export",
    .arguments = "COLLECTION [FILE|-]",
    .summary = "write the records of a collection in a format that import reads",
    .details =
        "  Each record's raw bytes, in no fixed order. Importing the result gives the same\n"
        "  records; the keys of plain lines are places in a file, so theirs become new ones. A\n"
        "  record whose bytes make no record of the format is told and left out (exit code 6).\n"
        "  For a backup take the format records (.kho): it keeps any key and any value.",
    .options = export_options,
    .words_min = 1,
    .words_max = 2,
    .run = export_run,
};
