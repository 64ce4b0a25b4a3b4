/* export.c: `kho export` writes the records of a collection in a format that `kho import` reads. It
 * uses a scan, or a listing if --ordered is given.
 *
 * A record whose value is not valid in the format is reported and omitted. The export continues,
 * and exits with EXIT_OTHER. The output goes to FILE.part, which is renamed to FILE only if the
 * export is complete. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "client/agent/common/key_options.h"
#include "client/cli/cluster/connect.h"
#include "client/cli/commands/commands.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/base/atomic_file.h"
#include "client/ops/encryption/encrypted_file.h"
#include "client/ops/format/format.h"
#include "client/ops/format/format_json_text.h"
#include "client/ops/transfer/csv_layout.h"

enum { PAGE_RECORDS = 2000, REPORTED_MAX = 10 };

struct exporting {
    const struct args *args;
    const struct format *format;
    struct splitter validator; /* parses each value as an import would, to check it */
    struct csv_layout layout;  /* what to write for csv and tsv */
    char key_column[24];       /* the validator's key field for csv and tsv */
    struct progress progress;
    struct keyring keyring; /* if it is not empty, the output is encrypted */
    FILE *out;
    struct kho_scan *scan;    /* NULL if a listing is used instead */
    struct kho_cursor cursor; /* where the listing continues */
    uint64_t memory;          /* memory limit of the scan; 0 for the default */
    uint64_t records, bytes;  /* written so far */
    uint64_t invalid;         /* records omitted because the format cannot hold their values */
    uint64_t other_keys;      /* records that an import would store under a different key */
    uint64_t failed;          /* records omitted because they could not be read */
    bool header_due;          /* the CSV header has yet to be written */
    bool page_done, end;
    int status;
    int write_error;
    int exit;
};

static void write_out(struct exporting *ex, const void *bytes, size_t len)
{
    if (ex->out == stdout)
        print_bytes(bytes, len); /* print_flush() reports a failure */
    else if (len > 0 && ex->write_error == 0 && fwrite(bytes, 1, len, ex->out) < len)
        ex->write_error = errno != 0 ? errno : EIO;
}

/* Writes the header row of csv or tsv. If the names of the columns are not known, it writes
 * `columns` generated names: column1, column2 and so on. */
static void write_header(struct exporting *ex, size_t columns)
{
    const struct csv_layout *layout = &ex->layout;
    char text[32];
    if (layout->dialect.sep_line && layout->dialect.delimiter != CSV_NO_DELIMITER)
        write_out(ex, text,
                  (size_t)snprintf(text, sizeof text, "sep=%c\n", layout->dialect.delimiter));
    write_out(ex, layout->header, layout->header_len);
    for (size_t i = 1; layout->header == NULL && i <= columns; i++) {
        write_out(ex, &layout->dialect.delimiter, i > 1);
        write_out(ex, text, (size_t)snprintf(text, sizeof text, "column%zu", i));
    }
    write_out(ex, "\n", 1);
    ex->header_due = false;
}

/* Writes valid JSON without its line breaks and the indentation that follows them. */
static void write_json_line(struct exporting *ex, const uint8_t *at, const uint8_t *end)
{
    while (at < end) {
        const uint8_t *line_end = format_find_line_end(at, end);
        write_out(ex, at, (size_t)(line_end - at));
        for (at = line_end; at < end && json_text_is_space(*at);)
            at++;
    }
}

static void report_record(struct exporting *ex, const struct kho_result *result, const char *cause)
{
    struct key_text key;
    progress_clear(&ex->progress);
    if (ex->invalid + ex->failed <= REPORTED_MAX)
        report_message("%s/%s: %s", ex->args->words[0],
                       key_escape(result->key, result->key_len, &key), cause);
    else if (ex->invalid + ex->failed == REPORTED_MAX + 1)
        report_message("further records that cannot be exported are only counted");
}

/* Returns true if the value begins like a JSON object or array. A CSV row normally does not. */
static bool starts_like_json(const struct format_record *record)
{
    for (size_t i = 0; i < record->value_len; i++)
        if (!json_text_is_space(record->value[i]))
            return record->value[i] == '{' || record->value[i] == '[';
    return false;
}

static void export_record(struct exporting *ex, const struct kho_result *result)
{
    if (result->status != 0) {
        ex->failed++;
        print_set_error(result->status, kho_strerror(result->status));
        ex->exit = more_serious_exit_code(ex->exit, exit_code_for_status(result->status));
        report_record(ex, result, kho_strerror(result->status));
        return;
    }
    struct format_record record = {.key = result->key,
                                   .key_len = result->key_len,
                                   .value = result->value,
                                   .value_len = result->value_len,
                                   .expires_s = result->expires_s};
    /* A line end after a JSON value is not part of it. */
    while (format_is_json(ex->format) && record.value_len > 0 &&
           format_is_line_end(record.value[record.value_len - 1]))
        record.value_len--;
    enum format_fit fit = ex->format == &format_records ? FORMAT_FITS /* it can hold any bytes */
                                                        : format_fit(&ex->validator, &record);
    if (fit == FORMAT_INVALID) {
        char cause[FORMAT_MESSAGE_MAX + 80];
        ex->invalid++;
        ex->exit = more_serious_exit_code(ex->exit, EXIT_OTHER);
        snprintf(cause, sizeof cause,
                 "omitted, because it is not a valid %s record: %s; try another --format",
                 ex->format->name, ex->validator.message);
        if (format_is_json(ex->format) && !starts_like_json(&record))
            snprintf(
                cause, sizeof cause,
                "omitted, because its value is not a JSON object, and an export does not convert "
                "values; use --format csv for CSV rows, or --format records for any values");
        report_record(ex, result, cause);
        return;
    }
    ex->other_keys += fit == FORMAT_OTHER_KEY;
    if (ex->header_due)
        write_header(ex, ex->validator.csv.columns);
    if (ex->format == &format_json)
        write_out(ex, ex->records == 0 ? "[\n" : ",\n", 2);
    uint8_t prefix[FORMAT_PREFIX_MAX];
    if (ex->format->write_prefix != NULL)
        write_out(ex, prefix, ex->format->write_prefix(&record, prefix));
    if (ex->format == &format_jsonl)
        write_json_line(ex, record.value, record.value + record.value_len);
    else
        write_out(ex, record.value, record.value_len);
    write_out(ex, ex->format->separator, strlen(ex->format->separator));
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

static int request_page(struct exporting *ex, const struct connection *connection)
{
    ex->page_done = false;
    if (ex->scan != NULL)
        return kho_scan_next(connection->client, ex->scan, connection->deadline_ms, page_cb, ex,
                             NULL);
    return kho_list(connection->client, ex->args->words[0], &ex->cursor, PAGE_RECORDS,
                    KHO_LIST_WITH_VALUES, connection->deadline_ms, listed_cb, ex, NULL);
}

static bool is_complete(const struct exporting *ex)
{
    return ex->status == 0 && ex->invalid + ex->failed == 0;
}

/* Fetches the collection one page (batch of records) at a time, and writes it to ex->out. Returns
 * an exit code. */
static int export_pages(struct exporting *ex, struct connection *connection)
{
    bool flushed = true;
    if (!args_flag(ex->args, "ordered"))
        ex->status = kho_scan_open(connection->client, ex->args->words[0], ex->memory, &ex->scan);
    while (ex->status == 0 && !ex->end && ex->write_error == 0 && flushed) {
        ex->status = request_page(ex, connection);
        if (ex->status == 0)
            connection_wait(connection, &ex->page_done);
        flushed = ex->out != stdout || print_flush();
    }
    kho_scan_close(connection->client, ex->scan);
    if (!flushed)
        return EXIT_OTHER;
    /* An incomplete export gets no closing bracket or trailer, so that nobody mistakes it for a
     * complete one. */
    if (is_complete(ex) && ex->format == &format_json)
        write_out(ex, ex->records == 0 ? "[]\n" : "\n]\n", 3);
    if (is_complete(ex) && ex->header_due && ex->layout.header != NULL)
        write_header(ex, 0);
    if (is_complete(ex) && ex->format->trailer_prefix != NULL) {
        char last[64];
        int len = snprintf(last, sizeof last, "%s%llu\n", ex->format->trailer_prefix,
                           (unsigned long long)ex->records);
        write_out(ex, last, (size_t)len);
    }
    progress_clear(&ex->progress);
    if (ex->status != 0)
        report_error(ex->status, "%s: %s", ex->args->words[0], cli_strerror(ex->status));
    return more_serious_exit_code(ex->exit, exit_code_for_status(ex->status));
}

/* Like export_pages(), but it encrypts the output if there is a master key. */
static int export_stream(struct exporting *ex, struct connection *connection)
{
    struct encrypted_writer *writer;
    if (ex->keyring.count == 0)
        return export_pages(ex, connection);
    int code = EXIT_OTHER;
    int rc = encrypted_writer_create(&ex->keyring, ex->out, ENCRYPTED_SEQUENTIAL, &writer);
    if (rc == 0) {
        ex->out = encrypted_writer_stream(writer);
        code = export_pages(ex, connection);
        rc = encrypted_writer_destroy(writer, ex->write_error != 0 ? -ex->write_error : ex->status);
    }
    if (rc != ex->status)
        ex->write_error = -rc;
    return code;
}

static int export_to_stdout(struct exporting *ex, struct connection *connection)
{
    int code = export_stream(ex, connection);
    if (ex->write_error == 0)
        return code;
    return report_error(-ex->write_error, "cannot write the output: %s", strerror(ex->write_error));
}

/* Exports the collection to `file`, and returns an exit code. Sets *ret_kept to true if the output
 * was kept: as `file`, or as FILE.part if the export is incomplete. */
static int export_to_file(struct exporting *ex, struct connection *connection, const char *file,
                          bool *ret_kept)
{
    struct atomic_file atomic;
    int rc = atomic_file_open(&atomic, file);
    if (rc != 0) {
        report_error(rc, "cannot write %s: %s", file, kho_strerror(rc));
        return EXIT_OTHER;
    }
    static char buffer[256 << 10]; /* large enough to write a page of records in one system call */
    ex->out = atomic.out;
    setvbuf(ex->out, buffer, _IOFBF, sizeof buffer);
    int code = export_stream(ex, connection);
    int error = ex->write_error != 0 ? -ex->write_error : ex->status;
    if (error != 0 || is_complete(ex) || atomic.part == NULL) {
        rc = atomic_file_close(&atomic, error);
    } else if (ex->records > 0) {
        report_message(
            "the export is incomplete, so %s was not written; the other records are in %s", file,
            atomic.part);
        rc = atomic_file_keep_partial(&atomic);
    } else {
        report_message("no record could be exported, so %s was not written", file);
        (void)atomic_file_close(&atomic, -ECANCELED);
        return code;
    }
    if (rc != 0 && rc != ex->status) {
        report_error(rc, "cannot write %s: %s", file, kho_strerror(rc));
        code = EXIT_OTHER;
    }
    *ret_kept = rc == 0;
    return code;
}

/* Prints the totals, unless the records went to standard output. Warnings go to stderr. */
static void print_totals(const struct exporting *ex, bool to_file)
{
    struct small_text count, size;
    if (args_flag(ex->args, "json") && to_file)
        print_json_result(json_pack("{s:I, s:I, s:I, s:I, s:I}", "records", (json_int_t)ex->records,
                                    "bytes", (json_int_t)ex->bytes, "invalid",
                                    (json_int_t)ex->invalid, "failed", (json_int_t)ex->failed,
                                    "other_keys", (json_int_t)ex->other_keys),
                          false);
    else if (to_file)
        printf("%s record%s, %s\n", human_count(ex->records, &count), plural(ex->records),
               human_bytes(ex->bytes, &size));
    if (ex->invalid + ex->failed > 0)
        report_message("%s %s omitted", human_count(ex->invalid + ex->failed, &count),
                       ex->invalid + ex->failed == 1 ? "record was" : "records were");
    if (ex->other_keys > 0)
        report_message("%s record%s will get another key when this is imported, because the key "
                       "field (--key) differs from the stored key",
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
    for (size_t at = 0, space; at < layout->header_len; at += space) {
        uint8_t *to = exit_if_null(splitter_reserve(&s, &space));
        space = space < layout->header_len - at ? space : layout->header_len - at;
        memcpy(to, layout->header + at, space);
        splitter_filled(&s, space);
    }
    splitter_end(&s);
    int rc = splitter_next(&s, &none);
    if (rc != 0)
        report_message("%s", rc < 0 ? s.message : "--header must be a single row");
    layout->dialect.columns = s.csv.columns;
    layout->dialect.trim_key = s.csv.trim_key;
    if (key_field != NULL)
        layout->key_column = s.column;
    splitter_fini(&s);
    return rc == 0;
}

/* Determines the CSV layout (delimiter, header and key column) to export. It starts from the layout
 * that an import has stored for the collection, and applies the command's options. It also fills in
 * `validator`, the options of the parser that checks each exported row. Returns 0, or an exit code
 * after printing an error. */
static int prepare_csv(struct exporting *ex, struct connection *connection,
                       struct splitter_options *validator)
{
    struct csv_layout *layout = &ex->layout;
    const char *collection = ex->args->words[0], *header = args_text(ex->args, "header");
    uint8_t wanted = validator->csv.delimiter;
    char name[2];
    int code = csv_layout_load(connection, collection, layout);
    if (code != 0)
        return code;
    if (wanted == 0 && ex->format == &format_tsv)
        wanted = '\t';
    if (layout->dialect.delimiter == 0) {
        layout->dialect.delimiter = wanted != 0 ? wanted : ',';
    } else if (wanted != 0 && wanted != layout->dialect.delimiter) {
        report_message(
            "the rows of %s were imported with the delimiter '%s', and an export does not convert "
            "them; use --format csv without --delimiter",
            collection, csv_delimiter_name(layout->dialect.delimiter, name));
        return EXIT_USAGE;
    }
    if (header != NULL && *header != '\0') {
        free(layout->header);
        layout->header = exit_if_null(strdup(header));
        layout->header_len = strlen(header);
    }
    if (layout->header != NULL && !parse_header(layout, validator->key_field))
        return EXIT_USAGE;
    if (layout->header != NULL || validator->key_field == NULL) {
        snprintf(ex->key_column, sizeof ex->key_column, "%zu", layout->key_column + 1);
        validator->key_field = ex->key_column;
    } else if (*validator->key_field < '1' || *validator->key_field > '9') {
        report_message("%s has no header, so --key is a column's number from 1, not '%s'",
                       collection, validator->key_field);
        return EXIT_USAGE;
    }
    validator->csv = layout->dialect;
    validator->csv.allow_ragged |= args_flag(ex->args, "allow-ragged");
    ex->header_due = !args_flag(ex->args, "no-header");
    if (layout->mixed && ex->header_due && header == NULL)
        report_message(
            "warning: %s was imported from files with different columns, so the header of the last "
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
    /* An error object must not end up among the exported records. */
    if (!to_file && args_flag(args, "json"))
        print_set_json_stream(stderr);
    size_t file_len = strlen(file);
    if (file_len > 3 && strcasecmp(file + file_len - 3, ".gz") == 0) {
        report_message(
            "%s: an export is not compressed; export to - with --format, and pipe that into gzip",
            file);
        return EXIT_USAGE;
    }
    ex.format = name != NULL ? format_find(name) : to_file ? format_guess(file) : NULL;
    if (ex.format == NULL) {
        report_message("give --format, one of %s%s%s", format_names(), name != NULL ? ", not " : "",
                       name != NULL ? name : "");
        return EXIT_USAGE;
    }
    struct splitter_options validator = {.format =
                                             ex.format == &format_json ? &format_jsonl : ex.format,
                                         .key_field = args_text(args, "key"),
                                         .no_header = true};
    if (ex.format->no_fields_reason != NULL && validator.key_field != NULL) {
        report_message("--key %s: %s", validator.key_field, ex.format->no_fields_reason);
        return EXIT_USAGE;
    }
    if (!args_size(args, "memory", &ex.memory) ||
        !parse_delimiter_option(args, &validator.csv.delimiter))
        return EXIT_USAGE;
    code = key_options_load(args, &ex.keyring);
    if (code != EXIT_OK)
        return code;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    connection_refresh_if_missing(connection, args->words[0]);
    code = format_is_csv(ex.format) ? prepare_csv(&ex, connection, &validator) : 0;
    splitter_init(&ex.validator, &validator);
    progress_init(&ex.progress, "export", 0);
    bool kept = code == 0 && !to_file;
    if (code == 0)
        code = to_file ? export_to_file(&ex, connection, file, &kept)
                       : export_to_stdout(&ex, connection);
    splitter_fini(&ex.validator);
    free(ex.layout.header);
    connection_close(connection);
    if (kept)
        print_totals(&ex, to_file);
    return code;
}

static const struct option_spec export_options[] = {
    {"format", "FORMAT",
     "deb822, json, jsonl, csv, tsv, lines or records (default: guessed from the name of FILE)."},
    {"key", "FIELD",
     "Check that this field, which an import will use, contains each record's key."},
    {"header", "ROW", "CSV: the header row (default: as imported, or else column1,column2,...)."},
    {"delimiter", "CHAR",
     "CSV: the delimiter that the stored rows use, if no import has recorded one (default: "
     "comma)."},
    {"allow-ragged", NULL, "CSV: accept rows with more columns than the header."},
    {"no-header", NULL, "CSV: write no header row. Import the file with --no-header."},
    {"ordered", NULL,
     "Write the records in the order of their key hashes, which is repeatable but slower."},
    {"memory", "SIZE",
     "Memory limit (default: 512M). The export slows down if this is less than 30 bytes times the "
     "number of records in one shard of a node."},
    KEY_OPTIONS("Encrypt the output with the first of"),
    {NULL, NULL, NULL},
};

const struct command command_export = {
    .words = "export",
    .arguments = "COLLECTION [FILE|-]",
    .summary = "Write the records of a collection to a file.",
    .details = "The export contains each record's raw bytes, in no fixed order. It does not "
               "convert values between formats, such as CSV rows to JSON. Importing it gives "
               "the same records, except that plain lines get new keys, which come from the file "
               "name and line number. A record that is not valid in the format is reported and "
               "omitted, and the exit code is 6. A failed or incomplete export never replaces "
               "FILE, but it may leave FILE.part.\n\n"
               "The format 'records' (.kho) holds any key and value, but no versions or settings. "
               "For a backup, use 'kho backup'.",
    .examples = "kho export notes notes.kho\n"
                "kho export people - --format csv | gzip > people.csv.gz",
    .options = export_options,
    .words_min = 1,
    .words_max = 2,
    .run = export_run,
};
