/* export.c: `kho export` writes the records of a collection to a file or to standard output. */
#include <errno.h>
#include <string.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/transfer/common.h"
#include "client/tools/ops/transfer/export.h"
#include "client/tools/program/key_options.h"

/* Prints the totals, unless the records went to standard output. Warnings go to stderr. */
static void print_totals(const struct args *args, const struct export_counts *counts, bool to_file)
{
    struct small_text count, size;
    if (args_flag(args, "json") && to_file)
        print_json_result(json_pack("{s:I, s:I, s:I, s:I, s:I, s:i, s:I}", "records",
                                    (json_int_t)counts->records, "bytes", (json_int_t)counts->bytes,
                                    "invalid", (json_int_t)counts->invalid, "failed",
                                    (json_int_t)counts->failed, "other_keys",
                                    (json_int_t)counts->other_keys, "other_layouts", 0, "marked",
                                    (json_int_t)counts->marked),
                          false);
    else if (to_file)
        printf("%s record%s, %s\n", human_count(counts->records, &count), plural(counts->records),
               human_bytes(counts->bytes, &size));

    if (counts->invalid + counts->failed > 0)
        report_message("%s %s omitted", human_count(counts->invalid + counts->failed, &count),
                       counts->invalid + counts->failed == 1 ? "record was" : "records were");
    if (counts->enveloped > 0)
        report_message("%s value%s written as {\"kho_key\": KEY, \"kho_value\": VALUE}; if a "
                       "member other than \"id\" has the key, name it with --key",
                       human_count(counts->enveloped, &count),
                       counts->enveloped == 1 ? " was" : "s were");
    if (counts->other_keys > 0)
        ops_incomplete(&terminal_observer,
                       "%s record%s will get another key when this is imported, because the key "
                       "field (--key) differs from the stored key",
                       human_count(counts->other_keys, &count), plural(counts->other_keys));
    if (counts->multiline > 0)
        report_message("the lines of %s record%s look like several rows, so import the file with "
                       "--accept-multiline",
                       human_count(counts->multiline, &count), plural(counts->multiline));
    if (counts->backslashes)
        report_message("the rows have backslash escapes, so import the file with "
                       "--backslash-escapes");
    if (counts->marked > 0)
        report_message(
            "marked %s cell%s with an apostrophe, so that a spreadsheet runs no formula; "
            "an import removes the marks, and --literal writes none",
            human_count(counts->marked, &count), plural(counts->marked));
}

static int export_command(const struct args *args)
{
    const char *file = args->word_count > 1 ? args->words[1] : "-";
    bool to_file = strcmp(file, "-") != 0;
    struct record_failures failures = {0};
    struct export_options options = {.collection = args->words[0],
                                     .file = to_file ? file : NULL,
                                     .stream = stdout,
                                     .stream_name = "standard output",
                                     .key_field = args_text(args, "key"),
                                     .header = args_text(args, "columns"),
                                     .allow_ragged = args_flag(args, "accept-ragged"),
                                     .no_header = args_flag(args, "no-header"),
                                     .literal = args_flag(args, "literal"),
                                     .failed = record_failed_cb,
                                     .arg = &failures,
                                     .observer = &terminal_observer};
    struct export_counts counts;
    struct ops_error error;
    int code;

    /* An error object must not end up among the exported records. */
    if (!to_file && args_flag(args, "json"))
        print_set_json_stream(stderr);

    if (transfer_has_gzip_suffix(file))
        return report_error(
            OPS_EUSAGE,
            "%s: an export is not compressed; export to - with --format, and pipe that into gzip",
            file);
    if (transfer_is_workbook(file))
        return report_error(OPS_EUSAGE, "%s: an export cannot write a workbook; name a .csv file",
                            file);
    options.format = transfer_format(args, file, options.delimiter);
    if (options.format != NULL && options.literal && !format_is_csv(options.format))
        return report_error(OPS_EUSAGE, "--literal applies only to csv and tsv; omit it");
    if (options.format == NULL || !args_size(args, "memory", &options.memory) ||
        (to_file && !confirm_overwrite(args, file)))
        return EXIT_USAGE;
    if (key_options_load(args, &options.keyring, &error) != 0)
        return report_failure(&error);

    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    int rc = export_run(connection, &options, &counts, &error);
    connection_close(connection);

    /* If the reader has closed the pipe, this ends the process without a message. */
    if (rc == -EPIPE && !print_flush())
        return EXIT_OTHER;
    if (rc != 0) {
        clearerr(stdout); /* so that a failed write is reported only once */
        return more_serious_exit_code(failures.exit_code, report_failure(&error));
    }

    print_totals(args, &counts, to_file);
    return failures.exit_code;
}

static const struct option_spec export_options[] = {
    {"format", "FORMAT",
     "deb822, json, jsonl, csv, tsv, lines or records (default: guessed from the name of FILE)."},
    {"key", "FIELD",
     "The field with each record's key, which an import will use. Without this option, a JSON "
     "value whose \"id\" is not its key is written together with the key."},
    {"columns", "ROW", "CSV: the header row (default: as imported, or else column1,column2,...)."},
    {"delimiter", "TEXT",
     "CSV: the delimiter that the stored rows use, if no import has recorded one (default: "
     "the first row's, or comma with --columns or --key)."},
    {"accept-ragged", NULL, "CSV: accept rows with more or fewer columns than the header."},
    {"literal", NULL,
     "CSV: write the exact bytes, even of cells that a spreadsheet would run as formulas. Import "
     "the file with --literal."},
    {"no-header", NULL, "CSV: write no header row. Import the file with --no-header."},
    BULK_RATE_OPTION,
    LANES_OPTION,
    {"memory", "SIZE",
     "Memory limit for all lanes (default: 1G each, but at most a quarter of the memory of the "
     "machine or container). Without --lanes, it selects one lane. A lane "
     "slows down if it has less than 10 bytes for each record in one shard of a node."},
    {"yes", NULL, "Overwrite an existing FILE without asking."},
    KEY_OPTIONS("Encrypt the output with the first of"),
    {NULL, NULL, NULL},
};

const struct command command_export = {
    .words = "export",
    .arguments = "COLLECTION [FILE|-]",
    .summary = "Write the records of a collection to a file.",
    .details =
        "The export contains each record's raw bytes, in no fixed order. It does not "
        "convert values between formats, such as CSV rows to JSON. Importing it gives "
        "the same records, except that plain lines get new keys, which come from the file "
        "name and line number. A record that is not valid in the format is reported and "
        "omitted, and the exit code is 6. A failed or incomplete export never replaces "
        "FILE, but it may leave FILE.part.\n\n"
        "In CSV, each row must contain its key. Text that a spreadsheet would run as a "
        "formula gets a mark, also after a comma, semicolon, tab, | or line break within a cell. "
        "The mark is an apostrophe and the invisible character U+2060, and an import removes "
        "it.\n\n"
        "The format 'records' (.kho) holds any key and value, with its age and its collection's "
        "family, but no versions or settings. "
        "For a backup, use 'kho backup create'.",
    .examples = "kho export notes notes.kho\n"
                "kho export people - --format csv | gzip > people.csv.gz",
    .options = export_options,
    .run = export_command,
};
