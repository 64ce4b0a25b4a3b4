/* common.c: see common.h. */
#include "client/tools/cli/transfer/common.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <internal/base/base.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/base/memory.h"

enum { PRINTED_MAX = 10 };

bool transfer_has_gzip_suffix(const char *file)
{
    size_t len = strlen(file);
    return len > 3 && strcasecmp(file + len - 3, ".gz") == 0;
}

bool transfer_is_workbook(const char *file)
{
    static const char *const suffixes[] = {".xlsx", ".xlsm", ".xlsb", ".xls", ".ods", ".numbers"};
    const char *suffix = strrchr(file, '.');
    for (size_t i = 0; suffix != NULL && i < KHO_COUNT_OF(suffixes); i++)
        if (strcasecmp(suffix, suffixes[i]) == 0)
            return true;
    return false;
}

static const struct format *guess_format(const char *file, bool has_delimiter)
{
    char *name =
        abort_if_null(strndup(file, strlen(file) - (transfer_has_gzip_suffix(file) ? 3 : 0)));
    const struct format *format = format_guess(name);
    free(name);
    return has_delimiter && (format == NULL || format == &format_lines) ? &format_csv : format;
}

/* Returns an option of either command that is given although only CSV and TSV use it, or NULL. */
static const char *unused_csv_option(const struct args *args, const struct format *format)
{
    static const char *const csv_options[] = {
        "delimiter", "header",  "no-header",     "accept-multiline",
        "no-quotes", "columns", "accept-ragged", "backslash-escapes",
        "unmark"};
    for (size_t i = 0; !format_is_csv(format) && i < KHO_COUNT_OF(csv_options); i++)
        if (args_flag(args, csv_options[i]))
            return csv_options[i];
    return NULL;
}

/* Parses the argument of --delimiter. Returns false if it is invalid. */
static bool parse_delimiter(const char *text, char ret_delimiter[CSV_DELIMITER_SIZE])
{
    /* A backslash before other characters is most likely an escape that the shell has left. */
    if (strcmp(text, "tab") == 0 || strcmp(text, "\\t") == 0)
        text = "\t";
    else if (strcmp(text, "none") == 0)
        text = CSV_NO_DELIMITER;
    else if (*text == '\0' || strpbrk(text, text[1] != '\0' ? "\"'\r\n\\" : "\"'\r\n") != NULL)
        return false;
    return snprintf(ret_delimiter, CSV_DELIMITER_SIZE, "%s", text) < CSV_DELIMITER_SIZE;
}

const struct format *transfer_format(const struct args *args, const char *file,
                                     char ret_delimiter[CSV_DELIMITER_SIZE])
{
    const char *name = args_text(args, "format"), *delimiter = args_text(args, "delimiter");
    const struct format *format =
        name != NULL ? format_find(name) : guess_format(file, delimiter != NULL);
    struct key_template key;
    memset(ret_delimiter, 0, CSV_DELIMITER_SIZE);

    if (delimiter != NULL && !parse_delimiter(delimiter, ret_delimiter))
        report_message("invalid delimiter '%s': use tab, none, or up to %d bytes without quotes, "
                       "apostrophes and backslashes; the shell writes a control character as "
                       "$'\\x01'",
                       delimiter, CSV_DELIMITER_SIZE - 1);
    else if (format == NULL && name != NULL)
        report_message("unknown format '%s'; --format takes one of %s", name, FORMAT_NAMES);
    else if (format == NULL)
        report_message("cannot guess the format of '%s'; give --format, one of %s", file,
                       FORMAT_NAMES);
    else if (unused_csv_option(args, format) != NULL)
        report_message("--%s applies only to csv and tsv, but the format is %s; check --format",
                       unused_csv_option(args, format), format->name);
    else if (format->no_fields_reason != NULL && args_flag(args, "key"))
        report_message("--key %s: %s", args_text(args, "key"), format->no_fields_reason);
    else if (!key_template_parse(&key, args_text(args, "key")))
        report_message("invalid --key '%s': a template has 1 to %d names in braces with text "
                       "between them, as in '{citizen}/{year}', and fewer than %d bytes",
                       args_text(args, "key"), KEY_FIELDS_MAX, KEY_TEMPLATE_SIZE);
    else
        return format;
    return NULL;
}

void record_failed_cb(void *arg, const struct ops_error *failure)
{
    struct record_failures *failures = arg;
    failures->exit_code =
        more_serious_exit_code(failures->exit_code, exit_code_for_status(failure->status));
    /* Skip the generic OPS_EFAILED, so that the JSON output can report a more specific code. */
    if (failure->status != OPS_EFAILED)
        print_set_error(failure->status, failure->message);
    if (failure->status == OPS_EUNHEALTHY || ++failures->count <= PRINTED_MAX)
        ops_warn(&terminal_observer, "%s", failure->message);
    else if (failures->count == PRINTED_MAX + 1)
        ops_warn(&terminal_observer, "further failed records are counted but not listed");
}
