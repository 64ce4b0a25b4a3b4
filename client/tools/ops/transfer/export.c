/* export.c: see export.h. Unless the format can hold any bytes, each value is parsed as an import
 * would parse it before it is written. Each lane formats a page in memory, and appends it to the
 * output under the lock.
 *
 * The format "records" notes each record that is newer than an erasure of its key. An import can
 * then tell a new registration from an erased record (R14.19). It also has the data set, whose
 * erasures an import applies under any name, and the age of each record, for the retention.
 *
 * Failure: a record that is unreadable or not valid in the format is reported and omitted, and the
 * export continues. */
#include "client/tools/ops/transfer/export.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/api/label.h>
#include <internal/base/aged_version.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/erasure/ledger_view.h"
#include "client/tools/ops/format/format_json_text.h"

enum { FILE_BUFFER = 256 << 10 /* holds a typical page of records */ };

struct exporting {
    const struct export_options *options;
    const struct format *format;
    struct connection *connection;
    struct splitter_options validation;
    struct csv_layout layout; /* what to write for csv and tsv */
    const char *delimiters;   /* if there is no layout, those that find_key_column() may try */
    int status;               /* the first error of a page */
    uint64_t dataset;         /* for the format "records" */
    uint32_t call_counter;    /* all lanes start with it */
    bool ledger_is_loaded;    /* `ledger` needs no lock */
    /* While the lanes run, their lock guards these members. */
    struct ledger_view ledger;
    FILE *out;
    struct export_counts counts;
    uint32_t collection; /* the id of the collection that the lanes read, or 0 */
    bool header_due;     /* the CSV header or the first line has yet to be written */
    int write_error;     /* 0 or -errno */
};

struct export_lane {
    struct exporting *ex;
    struct lanes *lanes;
    struct splitter validator; /* parses each value as an import would, to check it */
    struct waited_status page;
    bool end;
    bool bound; /* the scan has returned a record, so it stays with its collection */
    char *text; /* the formatted records of the current page */
    size_t len, capacity;
    struct export_counts counts; /* of the current page */
};

static void write_out(struct exporting *ex, const void *bytes, size_t len)
{
    if (len > 0 && ex->write_error == 0 && fwrite(bytes, 1, len, ex->out) < len)
        ex->write_error = errno != 0 ? -errno : -EIO;
}

static void append(struct export_lane *own, const void *bytes, size_t len)
{
    if (len == 0)
        return;
    if (own->text == NULL || len > own->capacity - own->len) {
        own->capacity = 2 * own->len + len;
        own->text = abort_if_null(realloc(own->text, own->capacity));
    }
    memcpy(own->text + own->len, bytes, len);
    own->len += len;
}

static void append_text(struct export_lane *own, const char *text)
{
    append(own, text, strlen(text));
}

/* Returns true if a mark must precede `at`, which begins the text of a row's current field, or
 * follows an apostrophe, a usual delimiter or a line break in it. */
static bool needs_mark(const struct csv_row *row, const uint8_t *at)
{
    if (at == row->text)
        return csv_is_formula(at, row->end);

    /* Text that equals a mark gets one in its middle, so that an import does not remove it. */
    const uint8_t before = at[-1];
    if (before == '\'')
        return format_skip_text(at - 1, row->end, CSV_MARK) > at;

    /* A spreadsheet splits at its own delimiters, and then also misreads the quotes that protect a
     * delimiter or a line break. Its cell reaches to the next such character. */
    if (before == '\r' && *at == '\n')
        return false;
    const uint8_t *end = memchr(at, before, (size_t)(row->row_end - at));
    return csv_is_formula(at, end != NULL ? end : row->row_end);
}

/* Appends a row of CSV. Unless the export is literal, it marks the formulas. */
static void append_row(struct export_lane *own, const uint8_t *bytes, size_t len)
{
    const uint8_t *done = bytes;
    struct csv_row row = csv_row(&own->ex->validation.csv, bytes, len);

    /* Most bytes are none of those that can precede a mark. */
    static const bool precedes[UINT8_MAX + 1] = {['\''] = true, ['\n'] = true, ['\r'] = true,
                                                 ['\t'] = true, [','] = true,  [';'] = true,
                                                 ['|'] = true};
    while (!own->ex->options->literal && csv_row_next(&row))
        for (const uint8_t *at = row.text; at < row.end; at++) {
            if ((at > row.text && !precedes[at[-1]]) || !needs_mark(&row, at))
                continue;
            append(own, done, (size_t)(at - done));
            append_text(own, CSV_MARK);
            done = at;
            own->counts.marked++;
        }
    append(own, done, (size_t)(bytes + len - done));
}

/* Writes what precedes the records of a format. If the names of the columns are not known, the
 * header gets `columns` generated names: column1, column2 and so on. */
static void write_header(struct exporting *ex, size_t columns)
{
    const struct csv_layout *layout = &ex->layout;
    struct export_lane own = {.ex = ex};
    char text[32];
    ex->header_due = false;
    if (ex->format == &format_records) {
        uint8_t first[FORMAT_PREFIX_MAX];
        write_out(ex, first, format_records_first_line(ex->dataset, first));
        return;
    }

    if (layout->has_bom)
        write_out(ex, FORMAT_BOM, strlen(FORMAT_BOM));
    if (ex->options->no_header)
        return;

    const char *delimiter = layout->dialect.delimiter;
    if (layout->dialect.sep_line && strlen(delimiter) == 1 && *delimiter != *CSV_NO_DELIMITER)
        append(&own, text, (size_t)snprintf(text, sizeof text, "sep=%s\n", delimiter));
    if (layout->header != NULL)
        append_row(&own, layout->header, layout->header_len);
    for (size_t i = 1; layout->header == NULL && i <= columns; i++) {
        append_text(&own, i > 1 ? delimiter : "");
        append(&own, text, (size_t)snprintf(text, sizeof text, "column%zu", i));
    }
    append_text(&own, "\n");

    write_out(ex, own.text, own.len);
    ex->counts.marked += own.counts.marked;
    free(own.text);
}

/* Appends valid JSON without its line breaks and the indentation that follows them. */
static void append_json_line(struct export_lane *own, const uint8_t *at, const uint8_t *end)
{
    while (at < end) {
        const uint8_t *line_end = format_find_line_end(at, end);
        append(own, at, (size_t)(line_end - at));
        for (at = line_end; at < end && json_text_is_space(*at);)
            at++;
    }
}

static void report_record(struct export_lane *own, const struct kho_result *result,
                          const char *cause)
{
    const struct exporting *ex = own->ex;
    struct key_text key;
    struct ops_error failure;
    ops_fail(&failure, result->status != 0 ? result->status : OPS_EFAILED, "%s/%s: %s",
             ex->options->collection, key_escape(result->key, result->key_len, &key), cause);
    lanes_lock(own->lanes);
    ex->options->failed(ex->options->arg, &failure);
    lanes_unlock(own->lanes);
}

static bool is_json(const struct format_record *record)
{
    size_t offset;
    return record->value_len > 0 &&
           json_text_check((struct json_text){record->value, record->value + record->value_len},
                           &offset) == NULL;
}

/* Appends the start of a record's envelope (format.h). */
static void append_envelope(struct export_lane *own, const struct format_record *record)
{
    struct key_text text;
    append_text(own, "{\"" JSON_ENVELOPE_KEY "\": \"");
    /* The escaped key has no control characters, so only these two need a backslash. */
    for (const char *at = key_escape(record->key, record->key_len, &text); *at != '\0'; at++) {
        append(own, "\\", *at == '"' || *at == '\\');
        append(own, at, 1);
    }
    append_text(own, "\", \"" JSON_ENVELOPE_VALUE "\": ");
    own->counts.enveloped++;
}

/* Reports a record that the format cannot hold. `json` tells whether its value is valid JSON. */
static void omit_record(struct export_lane *own, const struct kho_result *result,
                        enum format_fit fit, bool json)
{
    const struct exporting *ex = own->ex;
    char cause[FORMAT_MESSAGE_MAX + 80];
    own->counts.invalid++;
    if (fit == FORMAT_OTHER_KEY && !json)
        snprintf(cause, sizeof cause,
                 "omitted, because the row does not have its key in column %.100s, so the file "
                 "would lose the key; name the column with --key, or use --format records",
                 ex->validation.key_field);
    else if (!json && format_is_csv(ex->format) && ex->layout.dialect.no_quotes &&
             !ex->options->literal)
        snprintf(cause, sizeof cause,
                 "omitted, because other programs would misread its quotes or columns; give "
                 "--literal for the exact bytes, or use --format records");
    else if (json == format_is_json(ex->format))
        snprintf(cause, sizeof cause,
                 "omitted, because it is not a valid %s record: %s; try another --format",
                 ex->format->name, own->validator.message);
    else
        snprintf(cause, sizeof cause,
                 "omitted, because its value is %sJSON, and an export does not convert values; use "
                 "--format %s, or --format records for any values",
                 json ? "" : "not ", json ? "jsonl" : "csv for CSV rows");
    report_record(own, result, cause);
}

/* Without a layout, the first row shows its delimiter and the key's column, because it must contain
 * its key. Every further row is checked against them. Such an export has only one lane. */
static void find_key_column(struct export_lane *own, const struct format_record *record)
{
    struct exporting *ex = own->ex;
    struct csv_dialect dialect = ex->validation.csv;
    uint8_t buffer[KHO_KEY_MAX + 1];

    for (const char *at = ex->delimiters; *at != '\0'; at++) {
        *dialect.delimiter = *at;
        struct csv_row row = csv_row(&dialect, record->value, record->value_len);
        while (csv_row_next(&row)) {
            const char *text = csv_row_name(&row, buffer);
            if (!kho_bytes_equal(text, strlen(text), record->key, record->key_len))
                continue;

            snprintf(ex->layout.key, sizeof ex->layout.key, "%zu", row.count);
            own->validator.options.key_field = ex->validation.key_field = ex->layout.key;
            own->validator.options.csv = ex->validation.csv = ex->layout.dialect = dialect;
            return;
        }
    }
}

static enum format_fit check_record(struct export_lane *own, const struct format_record *record)
{
    struct splitter *validator = &own->validator;
    if (own->ex->format == &format_records)
        return FORMAT_FITS; /* It can hold any bytes. */

    if (own->ex->delimiters != NULL && validator->options.csv.columns == 0)
        find_key_column(own, record);

    /* A literal export also has the rows that only --literal or --no-quotes reads back. */
    enum format_fit fit = format_fit(validator, record);
    if (fit != FORMAT_FITS && own->ex->options->literal) {
        const struct splitter_options usual = validator->options;
        validator->options.literal = true;
        validator->options.csv.no_quotes = own->ex->layout.dialect.no_quotes;
        fit = format_fit(validator, record);
        validator->options = usual;
    }

    /* Without a header, the first row determines the columns of all others. */
    if (fit == FORMAT_FITS)
        validator->options.csv.columns = validator->csv.columns;
    return fit;
}

/* Returns the record's `after_erasure` (format.h). */
static struct kho_version erasure_before(struct export_lane *own, const struct kho_result *result)
{
    struct exporting *ex = own->ex;
    if (!ex->ledger_is_loaded)
        lanes_lock(own->lanes);
    const struct kho_version below =
        ledger_view_erased_below(&ex->ledger, result->key, result->key_len);
    if (!ex->ledger_is_loaded)
        lanes_unlock(own->lanes);

    const struct version erasure = {below.counter, below.writer};
    const struct version written = {result->version.counter, result->version.writer};
    return version_compare(written, erasure) >= 0 ? below : (struct kho_version){0};
}

static void export_record(struct export_lane *own, const struct kho_result *result)
{
    const struct exporting *ex = own->ex;
    if (result->status != 0) {
        own->counts.failed++;
        report_record(own, result, kho_strerror(result->status));
        return;
    }

    /* The birth is rounded up, so that no retention ends early. */
    const uint64_t born_s = (aged_born_ms(result->version) + 999) / 1000;
    struct format_record record = {.key = result->key,
                                   .key_len = result->key_len,
                                   .value = result->value,
                                   .value_len = result->value_len,
                                   .expires_s = result->expires_s,
                                   .born_s = (uint32_t)kho_min(born_s, UINT32_MAX),
                                   .after_erasure = erasure_before(own, result)};
    /* A line end after a JSON value is not part of it. */
    while (format_is_json(ex->format) && record.value_len > 0 &&
           format_is_line_end(record.value[record.value_len - 1]))
        record.value_len--;

    enum format_fit fit = check_record(own, &record);
    bool json = fit != FORMAT_FITS && is_json(&record);
    /* A JSON value from which an import would not get the key goes into an envelope, unless the
     * user has named the key's field. The result must still be small enough for an import. */
    bool enveloped = json && format_is_json(ex->format) && ex->options->key_field == NULL &&
                     record.value_len <= KHO_VALUE_MAX - 2 * KEY_TEXT_MAX;

    /* A row has no envelope, so it would lose a key that is not in it. */
    if (format_is_csv(ex->format) ? fit != FORMAT_FITS : fit == FORMAT_INVALID && !enveloped) {
        /* A number is valid JSON, but as likely a row. */
        bool is_row =
            format_is_csv(ex->format) && json && *record.value != '{' && *record.value != '[';
        omit_record(own, result, fit, json && !is_row);
        return;
    }
    own->counts.multiline += own->validator.needs_multiline;
    own->counts.other_keys += fit == FORMAT_OTHER_KEY && !enveloped;

    /* A lane cannot know which record will be the array's first, so each gets a comma. write_page()
     * replaces the first one. */
    if (ex->format == &format_json)
        append_text(own, ",\n");
    uint8_t prefix[FORMAT_PREFIX_MAX];
    if (ex->format->write_prefix != NULL)
        append(own, prefix, ex->format->write_prefix(&record, prefix));
    if (enveloped)
        append_envelope(own, &record);
    if (ex->format == &format_jsonl)
        append_json_line(own, record.value, record.value + record.value_len);
    else if (format_is_csv(ex->format))
        append_row(own, record.value, record.value_len);
    else
        append(own, record.value, record.value_len);

    /* The length is 1 only if there is an envelope to close. */
    append(own, "}", enveloped);
    append_text(own, ex->format->separator);

    own->counts.records++;
    own->counts.bytes += result->value_len;
}

static void page_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    int done, void *arg)
{
    struct export_lane *own = arg;
    waited_status_cb(client, status, &own->page);
    for (size_t i = 0; status == 0 && i < count; i++)
        export_record(own, &results[i]);
    own->end = done != 0;
}

/* Moves a lane's page to the output. Call it with the lock. Returns 0 or the error of a write. */
static int write_page(struct exporting *ex, struct export_lane *own)
{
    if (own->counts.records > 0 && ex->header_due)
        write_header(ex, own->validator.options.csv.columns);
    if (own->counts.records > 0 && ex->counts.records == 0 && ex->format == &format_json)
        own->text[0] = '['; /* instead of the comma before the first record */

    write_out(ex, own->text, own->len);

    /* The caller's stream gets each page at once, so that a closed pipe stops the export early. */
    if (ex->out == ex->options->stream && ex->write_error == 0 && fflush(ex->out) != 0)
        ex->write_error = -errno;

    ex->counts.records += own->counts.records;
    ex->counts.bytes += own->counts.bytes;
    ex->counts.invalid += own->counts.invalid;
    ex->counts.failed += own->counts.failed;
    ex->counts.enveloped += own->counts.enveloped;
    ex->counts.other_keys += own->counts.other_keys;
    ex->counts.marked += own->counts.marked;
    ex->counts.multiline += own->counts.multiline;
    own->counts = (struct export_counts){0};
    own->len = 0;

    const struct ops_progress progress = {
        .what = "export", .records = ex->counts.records, .bytes = ex->counts.bytes};
    ops_progress(ex->options->observer, &progress);
    return ex->write_error;
}

/* Returns false if the name has passed to another collection between the starts of two lanes. Call
 * it with the lock after each page until the scan is bound. Later, the name proves nothing. */
static bool is_same_collection(struct exporting *ex, const struct connection *connection)
{
    const struct kho_collection_info *read =
        connection_collection(connection, ex->options->collection);
    if (read != NULL && ex->collection == 0)
        ex->collection = read->id;
    return read == NULL || read->id == ex->collection;
}

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    struct exporting *ex = arg;
    struct export_lane own = {.ex = ex, .lanes = lane->lanes};
    struct connection *connection;
    struct kho_scan *scan = NULL;

    /* The lanes share the export's memory. Rounding up keeps a small share from becoming 0. */
    uint64_t memory = (ex->options->memory + own.lanes->count - 1) / own.lanes->count;
    int rc = lane_connect(lane, ex->connection, &connection, error);
    if (rc != 0)
        return rc;

    splitter_init(&own.validator, &ex->validation);

    /* With the same counter, the lanes' scans get the same call id, so the audit shows them as one
     * bulk read. */
    kho_set_call_counter(connection->client, ex->call_counter);
    rc = kho_scan_open(connection->client, ex->options->collection, memory, &scan);
    while (rc == 0 && !own.end && lane_proceeds(lane)) {
        /* The callback formats the page in this lane's own buffer, which needs no lock. */
        rc = kho_scan_next(connection->client, scan, connection->deadline_ms, page_cb, &own, NULL);
        rc = connection_await(connection, rc, &own.page);

        /* Each lane looks up the name by itself, so a rename could make the lanes read different
         * collections. A scan that has returned a record stays with its collection, and needs no
         * further check. */
        lanes_lock(own.lanes);
        bool may_diverge = own.lanes->count > 1 && !own.bound;
        if (rc == 0 && may_diverge && !is_same_collection(ex, connection))
            rc = KHO_ECOLLECTIONGONE;
        own.bound |= own.counts.records > 0;

        /* An error of the output concerns all lanes. It is kept in ex->write_error. */
        if (rc == 0 && write_page(ex, &own) != 0)
            lanes_stop(own.lanes);
        lanes_unlock(own.lanes);
    }

    kho_scan_close(connection->client, scan);
    lane_disconnect(lane, connection);
    splitter_fini(&own.validator);
    free(own.text);
    return rc;
}

static unsigned count_lanes(const struct exporting *ex)
{
    /* Without a header, the first row determines the columns of all others. */
    if (format_is_csv(ex->format) && ex->validation.csv.columns == 0)
        return 1;
    /* A scan with a share of the memory might read its logs several times. */
    if (ex->options->memory != 0 && ex->connection->target.lanes == 0)
        return 1;
    return lanes_choose(ex->connection, LANE_SCAN_BYTES);
}

static bool is_complete(const struct exporting *ex)
{
    return ex->status == 0 && ex->counts.invalid + ex->counts.failed == 0;
}

/* Fetches the collection one page (batch of records) at a time, and writes it to ex->out. Returns 0
 * or the error of a page or a write. */
static int export_pages(struct exporting *ex)
{
    struct lanes lanes = {.count = count_lanes(ex), .work = lane_work, .arg = ex};

    /* The value is arbitrary. It matters only that all lanes use the same one; see lane_work(). */
    ex->call_counter = (uint32_t)uv_hrtime();
    ex->status = lanes_run(&lanes, NULL);

    /* An incomplete export gets no closing bracket or trailer, so that nobody mistakes it for a
     * complete one. */
    if (is_complete(ex) && ex->format == &format_json)
        write_out(ex, ex->counts.records == 0 ? "[]\n" : "\n]\n", 3);

    /* The first record writes the header, so it is still due only in an empty export. */
    const bool has_csv_header = ex->layout.header != NULL && !ex->options->no_header;
    if (is_complete(ex) && ex->header_due && (has_csv_header || ex->format == &format_records))
        write_header(ex, 0);
    if (is_complete(ex) && ex->format->trailer_prefix != NULL) {
        char last[64];
        int len = snprintf(last, sizeof last, "%s%llu\n", ex->format->trailer_prefix,
                           (unsigned long long)ex->counts.records);
        write_out(ex, last, (size_t)len);
    }

    ops_progress(ex->options->observer, NULL);
    return ex->write_error != 0 ? ex->write_error : ex->status;
}

/* Like export_pages(), but it encrypts the output if there is a master key. */
static int export_to_stream(struct exporting *ex, FILE *out)
{
    struct encrypted_writer *writer;
    ex->out = out;
    if (ex->options->keyring.count == 0)
        return export_pages(ex);
    int rc = encrypted_writer_create(&ex->options->keyring, out, ENCRYPTED_SEQUENTIAL, &writer);
    if (rc != 0)
        return rc;
    ex->out = encrypted_writer_stream(writer);
    return encrypted_writer_destroy(writer, export_pages(ex));
}

/* Like export_to_stream(). It returns OPS_EFAILED if all records were omitted. */
static int export_to_file(struct exporting *ex, const char *file)
{
    struct atomic_file atomic;
    int rc = atomic_file_open(&atomic, file);
    if (rc != 0)
        return rc;

    char *buffer = abort_if_null(malloc(FILE_BUFFER));
    setvbuf(atomic.out, buffer, _IOFBF, FILE_BUFFER);
    rc = export_to_stream(ex, atomic.out);

    /* An incomplete export must not appear under the file's name. A pipe or a device has no
     * temporary file that could be held back. */
    if (rc != 0 || is_complete(ex) || atomic.part == NULL) {
        rc = atomic_file_close(&atomic, rc);
    } else if (ex->counts.records > 0) {
        ops_warn(ex->options->observer,
                 "the export is incomplete, so %s was not written; the other records are in %s",
                 file, atomic.part);
        rc = atomic_file_keep_partial(&atomic);
    } else {
        rc = atomic_file_close(&atomic, OPS_EFAILED);
    }
    free(buffer);
    return rc;
}

/* Like export_to_stream(). If the shell has redirected the stream to a file, that becomes durable.
 */
static int export_to_open_file(struct exporting *ex, FILE *out)
{
    int rc = export_to_stream(ex, out);
    if (rc != 0)
        return rc;
    if (fflush(out) != 0)
        return -errno;

    char *path = ops_format("/proc/self/fd/%d", fileno(out));
    rc = file_sync_with_name(fileno(out), path);
    free(path);
    return rc;
}

static int export_records(struct exporting *ex, struct ops_error *error)
{
    const char *file = ex->options->file;
    int rc = file != NULL ? export_to_file(ex, file) : export_to_open_file(ex, ex->options->stream);
    if (rc == 0)
        return 0;
    if (rc == ex->status)
        return ops_fail(error, rc, "%s: %s", ex->options->collection, ops_strerror(rc));
    if (file == NULL)
        return ops_fail(error, rc, "cannot write to %s: %s", ex->options->stream_name,
                        kho_strerror(rc));
    if (rc == OPS_EFAILED)
        return ops_fail(error, rc, "no record could be exported, so %s was not written", file);
    return ops_fail(error, rc, "cannot write %s: %s", file,
                    rc == -EBUSY ? "another program is writing it" : kho_strerror(rc));
}

/* Finds the number of columns and the key's column by parsing the header as an import would. */
static int parse_header(struct exporting *ex, const char *key_field, struct ops_error *error)
{
    struct csv_layout *layout = &ex->layout;
    struct splitter s;
    struct format_record none;
    splitter_init(&s, &(struct splitter_options){.format = &format_csv,
                                                 .source = "header",
                                                 .key_field = key_field != NULL ? key_field : "1",
                                                 .force_header = true,
                                                 .checks_export = true,
                                                 .csv = layout->dialect});

    /* The header is not the start of a file, so the splitter skips its checks for one. */
    s.started = true;

    abort_if_null(splitter_feed(&s, layout->header, layout->header_len) ? &s : NULL);
    splitter_end(&s);

    /* The splitter consumes the header itself. If it returns a record, there was a second row. */
    int rc = splitter_next(&s, &none);
    if (rc != 0)
        rc = ops_fail(error, OPS_EUSAGE, "%s",
                      rc < 0 ? s.message : "--columns must be a single row");

    layout->dialect.columns = s.csv.columns;
    if (rc == 0 && key_field != NULL &&
        !key_template_by_columns(&s.key_template, s.columns, layout->key))
        rc = ops_fail(error, OPS_EUSAGE, "the template of --key is too long; shorten it");
    splitter_fini(&s);
    return rc;
}

/* Returns true if the collection's records may come from another one, whose header it lacks. */
static bool has_inherited(struct connection *connection, const char *collection)
{
    struct kho_map map;
    bool has_map = topology_map(connection->client, &map);
    for (uint32_t i = 0; has_map && i < map.collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(&map, i, &one);
        if (strcmp(one.name, collection) == 0)
            return one.inherited;
    }
    return false;
}

/* Says why the header of an export without --columns is unknown or may be wrong. `status` is that
 * of reading the layout. */
static void explain_header(const struct exporting *ex, int status)
{
    const struct ops_observer *observer = ex->options->observer;
    const char *collection = ex->options->collection;
    const bool inherited = has_inherited(ex->connection, collection);
    struct kho_map map;
    const bool has_grants =
        !topology_map(ex->connection->client, &map) || rules_counts(&map).level != KHO_SECURITY_OFF;

    if (status == KHO_EDENIED)
        ops_warn(observer,
                 "note: the columns are only numbered, because the saved header needs the right "
                 "'read' on " LAYOUT_COLLECTION
                 "; name them with --columns ROW, and give --key and --delimiter with that");
    else if (*ex->layout.dialect.delimiter == '\0' && inherited)
        ops_warn(
            observer,
            "warning: the records of %s come from a restore, a mirror or a take-over, and this "
            "cluster has no CSV header for them, so the columns are only numbered; name them "
            "with --columns ROW",
            collection);

    /* A service can write nowhere but among its records, so nothing shows that it has imported
     * another header. Inherited records may come from a cluster with such services. */
    if (ex->layout.header != NULL && !ex->layout.mixed && (has_grants || inherited))
        ops_warn(observer,
                 "note: the header is that of the last import that could save one; if a service "
                 "without the right 'write' on " LAYOUT_COLLECTION
                 " has stored other columns in %s, give --columns ROW",
                 collection);
}

/* Determines the CSV layout (delimiter, header and key column) to export. It starts from the layout
 * that an import has stored for the collection, and applies the export's options. It also fills in
 * `validator`, the options of the parser that checks each exported row. */
static int prepare_csv(struct exporting *ex, struct splitter_options *validator,
                       struct ops_error *error)
{
    struct csv_layout *layout = &ex->layout;
    const char *collection = ex->options->collection, *header = ex->options->header;
    const char *wanted = ex->options->delimiter;
    int rc = csv_layout_load(ex->connection, collection, layout, error);

    /* If the options determine the header, the export can do without the stored layout. */
    if (header == NULL && !ex->options->no_header) {
        if (rc != 0 && rc != KHO_EDENIED)
            return rc;
        explain_header(ex, rc);
    }

    if (layout->mixed && header == NULL)
        return ops_fail(error, OPS_EUSAGE,
                        "%s was imported from files with different columns, so an export could put "
                        "values into the wrong ones; use --format records, or give --columns ROW "
                        "if all rows now have those columns",
                        collection);

    if (*wanted == '\0' && ex->format == &format_tsv)
        wanted = "\t";
    if (*layout->dialect.delimiter == '\0') {
        /* The comma is first, because it is the default if the whole row is the key. */
        if (header == NULL && validator->key_field == NULL && strlen(wanted) <= 1)
            ex->delimiters = *wanted != '\0' ? wanted : "," CSV_DELIMITERS;
        snprintf(layout->dialect.delimiter, CSV_DELIMITER_SIZE, "%s",
                 *wanted != '\0' ? wanted : ",");
    } else if (*wanted != '\0' && strcmp(wanted, layout->dialect.delimiter) != 0) {
        return ops_fail(
            error, OPS_EUSAGE,
            "the rows of %s were imported with the delimiter '%s', and an export does not convert "
            "them; use --format csv without --delimiter",
            collection, csv_delimiter_name(layout->dialect.delimiter));
    }

    if (header != NULL && *header != '\0') {
        free(layout->header);
        layout->header = abort_if_null(strdup(header));
        layout->header_len = strlen(header);
    }
    if (layout->header != NULL && (rc = parse_header(ex, validator->key_field, error)) != 0)
        return rc;

    /* The validator sees no header, so it needs the key's columns as numbers. If there is a header,
     * parse_header() has translated the names. */
    if (layout->header != NULL || validator->key_field == NULL) {
        validator->key_field = *layout->key != '\0' ? layout->key : "1";
    } else if ((*validator->key_field < '1' || *validator->key_field > '9') &&
               strchr(validator->key_field, '{') == NULL) {
        return ops_fail(error, OPS_EUSAGE,
                        "%s has no header, so --key is a column's number from 1, not '%s'",
                        collection, validator->key_field);
    }

    validator->csv = layout->dialect;
    validator->csv.allow_ragged |= ex->options->allow_ragged;

    /* Other programs do not know that the quotes were ordinary characters in the imported file. */
    validator->csv.no_quotes = false;
    ex->header_due = true;
    ex->counts.backslashes = layout->dialect.backslashes;
    return 0;
}

/* Notes the collection's data set, and reads its ledger if the export can use it. No ledger applies
 * to a legal hold. */
static int prepare_ledger(struct exporting *ex, struct ops_error *error)
{
    const char *name = ex->options->collection;
    const struct kho_collection_info *settings = connection_collection(ex->connection, name);
    int rc = 0;
    ex->dataset = settings != NULL ? settings->dataset : 0;
    ex->header_due |= ex->format == &format_records;
    if (ex->format == &format_records && settings != NULL &&
        settings->kind == KHO_COLLECTION_ORDINARY)
        rc = ledger_view_update_for_bulk(&ex->ledger, ex->connection,
                                         ledger_dataset_of(ex->connection, name), error);
    ex->ledger_is_loaded = ledger_view_is_loaded(&ex->ledger);

    /* The scan needs the same right, and its error names that. */
    return rc == KHO_EDENIED ? 0 : rc;
}

int export_run(struct connection *connection, const struct export_options *options,
               struct export_counts *ret_counts, struct ops_error *error)
{
    struct exporting ex = {.options = options, .format = options->format, .connection = connection};

    /* Each element of a JSON array is checked by itself, like a line of JSONL. */
    ex.validation =
        (struct splitter_options){.format = ex.format == &format_json ? &format_jsonl : ex.format,
                                  .key_field = options->key_field,
                                  .no_header = true,
                                  .checks_export = true};

    if (connection_has_objects(connection, options->collection))
        return ops_fail(error, OPS_EUSAGE,
                        "%s holds objects, which cannot be exported; use 'kho get', or an S3 tool "
                        "such as 'aws s3 sync'",
                        options->collection);

    int rc = format_is_csv(ex.format) ? prepare_csv(&ex, &ex.validation, error) : 0;
    if (rc == 0)
        rc = prepare_ledger(&ex, error);
    if (rc == 0)
        rc = export_records(&ex, error);
    if (rc == 0)
        *ret_counts = ex.counts;
    free(ex.layout.header);
    ledger_view_fini(&ex.ledger);
    return rc;
}
