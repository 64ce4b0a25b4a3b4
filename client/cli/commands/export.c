/* cmd_export.c: export: writes the records of a collection, by a scan or in listing order, in a
 * format that import reads back.
 *
 * A record whose bytes don't make a record of the format is told and left out; the export goes on
 * and ends with EXIT_OTHER. Only a complete export gets the name of the target file. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/commands/commands.h"
#include "client/cli/transfer/csv_layout.h"
#include "client/cli/transfer/format.h"
#include "client/cli/transfer/format_json_text.h"
#include "client/cli/util/atomic_file.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"

enum { PAGE = 2000, TOLD_MAX = 10 };

struct exporting {
    const struct args *args;
    const struct format *format;
    struct splitter judge;
    struct csv_layout layout; /* what to write for csv and tsv */
    char key_column[24];      /* the judge's key field for csv and tsv */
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

/* Writes the header row of csv or tsv. If the names of the columns are not known, they are numbered
 * up to `columns`. */
static void put_header(struct exporting *ex, size_t columns)
{
    const struct csv_layout *layout = &ex->layout;
    char text[32];
    if (layout->dialect.sep_line && layout->dialect.delimiter != CSV_NO_DELIMITER)
        put_out(ex, text,
                (size_t)snprintf(text, sizeof text, "sep=%c\n", layout->dialect.delimiter));
    put_out(ex, layout->header, layout->header_len);
    for (size_t i = 1; layout->header == NULL && i <= columns; i++) {
        put_out(ex, &layout->dialect.delimiter, i > 1);
        put_out(ex, text, (size_t)snprintf(text, sizeof text, "column%zu", i));
    }
    put_out(ex, "\n", 1);
    ex->header_due = false;
}

/* Writes valid JSON without its line breaks and the indentation that follows them. */
static void put_json_line(struct exporting *ex, const uint8_t *at, const uint8_t *end)
{
    while (at < end) {
        const uint8_t *line_end = format_find_line_end(at, end);
        put_out(ex, at, (size_t)(line_end - at));
        for (at = line_end; at < end && json_text_is_space(*at);)
            at++;
    }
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
    /* A line end after a JSON value is not part of it. */
    while (format_is_json(ex->format) && record.value_len > 0 &&
           format_is_line_end(record.value[record.value_len - 1]))
        record.value_len--;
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
        put_header(ex, ex->judge.csv.columns);
    if (ex->format == &format_json)
        put_out(ex, ex->records == 0 ? "[\n" : ",\n", 2);
    uint8_t lead[FORMAT_LEAD_MAX];
    if (ex->format->lead != NULL)
        put_out(ex, lead, ex->format->lead(&record, lead));
    if (ex->format == &format_jsonl)
        put_json_line(ex, record.value, record.value + record.value_len);
    else
        put_out(ex, record.value, record.value_len);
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

static bool is_complete(const struct exporting *ex)
{
    return ex->status == 0 && ex->unfit + ex->failed == 0;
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
    if (is_complete(ex) && ex->format == &format_json)
        put_out(ex, ex->records == 0 ? "[]\n" : "\n]\n", 3);
    if (is_complete(ex) && ex->header_due && ex->layout.header != NULL)
        put_header(ex, 0);
    if (is_complete(ex) && ex->format->last != NULL) {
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

/* Sets *ret_kept if the records are in a file. */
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
    int error = ex->write_error != 0 ? -ex->write_error : ex->status;
    if (error != 0 || is_complete(ex) || whole.part == NULL) {
        rc = whole_close(&whole, error);
    } else if (ex->records > 0) {
        say("the export is incomplete, so %s was not written; the other records are in %s", file,
            whole.part);
        rc = whole_leave(&whole);
    } else {
        say("no record could be exported, so %s was not written", file);
        (void)whole_close(&whole, -ECANCELED);
        return code;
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
        printf("%s record%s, %s\n", human_count(ex->records, &count), plural(ex->records),
               human_bytes(ex->bytes, &size));
    if (ex->unfit + ex->failed > 0)
        say("%s %s left out", human_count(ex->unfit + ex->failed, &count),
            ex->unfit + ex->failed == 1 ? "record was" : "records were");
    if (ex->other_keys > 0)
        say("%s record%s will get another key when this is imported: the key isn't in the key's "
            "field (--key)",
            human_count(ex->other_keys, &count), plural(ex->other_keys));
}

/* Finds the number of columns and the key's column by parsing the header as an import would.
 * Returns false after printing an error. */
static bool parse_header(struct csv_layout *layout, const char *key_field)
{
    struct splitter s;
    struct format_record none;
    splitter_init(&s, &(struct splitter_options){.format = &format_csv,
                                                 .source = "header",
                                                 .key_field = key_field,
                                                 .force_header = true,
                                                 .csv = layout->dialect});
    s.stage = SPLITTER_RECORDS;
    for (size_t at = 0, room; at < layout->header_len; at += room) {
        uint8_t *to = must(splitter_room(&s, &room));
        room = room < layout->header_len - at ? room : layout->header_len - at;
        memcpy(to, layout->header + at, room);
        splitter_filled(&s, room);
    }
    splitter_end(&s);
    int rc = splitter_next(&s, &none);
    if (rc != 0)
        say("%s", rc < 0 ? s.message : "--header must be a single row");
    layout->dialect.columns = s.csv.columns;
    layout->dialect.trim_key = s.csv.trim_key;
    if (key_field != NULL)
        layout->key_column = s.column;
    splitter_fini(&s);
    return rc == 0;
}

/* Combines the layout that an import has stored with the options, and sets up the judge's options
 * for it. Returns 0, or an exit code after printing an error. */
static int prepare_csv(struct exporting *ex, struct connection *connection,
                       struct splitter_options *judge)
{
    struct csv_layout *layout = &ex->layout;
    const char *collection = ex->args->words[0], *header = args_text(ex->args, "header");
    uint8_t wanted = judge->csv.delimiter;
    char name[2];
    int code = csv_layout_load(connection, collection, layout);
    if (code != 0)
        return code;
    if (wanted == 0 && ex->format == &format_tsv)
        wanted = '\t';
    if (layout->dialect.delimiter == 0) {
        layout->dialect.delimiter = wanted != 0 ? wanted : ',';
    } else if (wanted != 0 && wanted != layout->dialect.delimiter) {
        say("the rows of %s were imported with the delimiter '%s', and an export does not convert "
            "them; use --format csv without --delimiter",
            collection, csv_delimiter_name(layout->dialect.delimiter, name));
        return EXIT_USAGE;
    }
    if (header != NULL && *header != '\0') {
        free(layout->header);
        layout->header = must(strdup(header));
        layout->header_len = strlen(header);
    }
    if (layout->header != NULL && !parse_header(layout, judge->key_field))
        return EXIT_USAGE;
    if (layout->header != NULL || judge->key_field == NULL) {
        snprintf(ex->key_column, sizeof ex->key_column, "%zu", layout->key_column + 1);
        judge->key_field = ex->key_column;
    } else if (*judge->key_field < '1' || *judge->key_field > '9') {
        say("%s has no header, so --key is a column's number from 1, not '%s'", collection,
            judge->key_field);
        return EXIT_USAGE;
    }
    judge->csv = layout->dialect;
    judge->csv.allow_ragged |= args_flag(ex->args, "allow-ragged");
    ex->header_due = !args_flag(ex->args, "no-header");
    if (layout->mixed && ex->header_due && header == NULL)
        say("warning: %s was imported from files with different columns, so the header of the last "
            "file may be wrong for older rows; check them, and give --header ROW or --no-header",
            collection);
    return 0;
}

static int export_run(const struct args *args)
{
    const char *file = args->word_count > 1 ? args->words[1] : "-";
    const char *name = args_text(args, "format");
    bool to_file = strcmp(file, "-") != 0;
    struct exporting ex = {.args = args, .out = stdout};
    int code;
    size_t file_len = strlen(file);
    if (file_len > 3 && strcasecmp(file + file_len - 3, ".gz") == 0) {
        say("%s: an export is not compressed; export to - with --format, and pipe that into gzip",
            file);
        return EXIT_USAGE;
    }
    ex.format = name != NULL ? format_find(name) : to_file ? format_guess(file) : NULL;
    if (ex.format == NULL) {
        say("give --format, one of %s%s%s", format_names(), name != NULL ? ", not " : "",
            name != NULL ? name : "");
        return EXIT_USAGE;
    }
    struct splitter_options judge = {.format =
                                         ex.format == &format_json ? &format_jsonl : ex.format,
                                     .key_field = args_text(args, "key"),
                                     .no_header = true};
    if (ex.format->no_fields != NULL && judge.key_field != NULL) {
        say("--key %s: %s", judge.key_field, ex.format->no_fields);
        return EXIT_USAGE;
    }
    if (!args_size(args, "memory", &ex.memory) || !take_delimiter(args, &judge.csv.delimiter))
        return EXIT_USAGE;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    connection_seek(connection, args->words[0]);
    code = format_is_csv(ex.format) ? prepare_csv(&ex, connection, &judge) : 0;
    splitter_init(&ex.judge, &judge);
    progress_init(&ex.progress, "export", 0);
    bool kept = code == 0 && !to_file;
    if (code == 0)
        code = to_file ? export_to_file(&ex, connection, file, &kept) : run_pages(&ex, connection);
    splitter_fini(&ex.judge);
    free(ex.layout.header);
    connection_close(connection);
    if (kept)
        report(&ex, to_file);
    return code;
}

static const struct option_spec export_options[] = {
    {"format", "FORMAT", "deb822, json, jsonl, csv, tsv, lines or records; guessed from FILE"},
    {"key", "FIELD", "the field that import will take for the key, to be checked"},
    {"header", "ROW", "csv: the header row (default: as imported, else column1,column2,…)"},
    {"delimiter", "CHAR", "csv: the delimiter of rows that were not imported (default: comma)"},
    {"allow-ragged", NULL, "csv: accept rows with more columns than the header"},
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
        "  A failed or incomplete export never replaces FILE; it may leave FILE.part.\n"
        "  For a backup take the format records (.kho): it keeps any key and any value.",
    .options = export_options,
    .words_min = 1,
    .words_max = 2,
    .run = export_run,
};
