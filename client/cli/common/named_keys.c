/* named_keys.c: see named_keys.h. Whatever this file refuses can be written with --escaped. */
#include "client/cli/common/named_keys.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/program/args.h>
#include <internal/program/lines.h>

#include "client/cli/output/print.h"
#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"
#include "client/ops/erasure/walk.h"
#include "client/ops/format/key_field.h"

#define BYTE_ORDER_MARK "\xEF\xBB\xBF"

/* In a spreadsheet, an apostrophe or a formula such as ="007" keeps a number's leading zeros. A
 * word processor replaces quotes and apostrophes with the typographic ones of its language. */
static const char *const quotes[] = {"\"",       "'",        "=\"",      u8"\u2018",
                                     u8"\u2019", u8"\u201A", u8"\u201C", u8"\u201D",
                                     u8"\u201E", u8"\u00AB", u8"\u00BB"};

static bool begins_with(const char *text, const char *part)
{
    return strlen(text) >= strlen(part) && memcmp(text, part, strlen(part)) == 0;
}

static bool ends_with(const char *text, const char *part)
{
    return strlen(text) >= strlen(part) && strcmp(text + strlen(text) - strlen(part), part) == 0;
}

/* Returns the length of the text before the first character that may separate two columns. */
static size_t first_column_len(const char *text)
{
    const size_t text_len = strlen(text);
    size_t len = 0;
    while (len < text_len && strchr(",;|", text[len]) == NULL &&
           key_field_space_len((const uint8_t *)text + len, text_len - len) == 0)
        len++;
    return len;
}

int named_keys_add(struct named_keys *list, const struct args *args, const char *text)
{
    uint8_t unescaped[KHO_KEY_MAX];
    bool literal = args_flag(args, "literal"), escaped = args_flag(args, "escaped");
    if (literal && escaped)
        return report_error(OPS_EUSAGE,
                            "--literal and --escaped contradict each other; give one of them");

    /* A shell passes these invisible characters on if it takes the arguments from a file. */
    if (begins_with(text, BYTE_ORDER_MARK) || ends_with(text, "\r"))
        return report_error(OPS_EUSAGE,
                            "the key %s has a byte order mark or a carriage return; remove it, or "
                            "write the key like this and add --escaped",
                            bytes_escape(text, strlen(text), &(struct key_text){0}));

    int len = escaped ? key_unescape(text, unescaped, sizeof unescaped)
                      : (int)strnlen(text, KHO_KEY_MAX + 1);
    if (len == -EINVAL)
        return report_error(
            OPS_EUSAGE,
            "invalid key '%s': with --escaped, each '%%' must be followed by two hex digits", text);
    if (len <= 0 || len > (int)KHO_KEY_MAX) {
        report_error(KHO_EKEYSIZE, "%s; this key is %s", kho_strerror(KHO_EKEYSIZE),
                     len == 0 ? "empty" : "longer");
        return EXIT_USAGE;
    }

    const void *key = escaped ? (const void *)unescaped : text;
    *ARRAY_PUSH(list->items, list->count) =
        (struct kho_item){.key = ops_copy(key, (size_t)len), .key_len = (size_t)len};
    list->uuids = !literal && !escaped;
    return EXIT_OK;
}

/* Returns what is wrong with a line of a file of keys, or NULL. */
static const char *line_problem(const char *line, bool escaped)
{
    if (!utf8_is_text((const uint8_t *)line, (const uint8_t *)line + strlen(line)))
        return "has a tab, a control character or bytes that are not UTF-8";

    /* kho prints the characters below as they are, and must accept its own lists. */
    if (escaped)
        return NULL;

    size_t len = strlen(line);
    key_field_trim((const uint8_t *)line, &len);
    if (len < strlen(line))
        return "begins or ends with a space, which may be invisible";
    for (size_t i = 0; i < KHO_COUNT_OF(quotes); i++)
        if (begins_with(line, quotes[i]))
            return "begins with a quote or an apostrophe";
    if (begins_with(line, "{\"") || begins_with(line, "[\""))
        return "seems to be JSON";

    return first_column_len(line) < strlen(line) ? "seems to have several columns" : NULL;
}

static int add_lines(struct named_keys *list, const struct args *args, struct line_reader *lines,
                     const char *path)
{
    bool escaped = args_flag(args, "escaped");
    while (line_reader_next(lines)) {
        if (lines->problem != NULL)
            return report_error(OPS_EUSAGE, "%s, line %d: %s", path, lines->number, lines->problem);

        if (!escaped && lines->text[strspn(lines->text, " \t")] == '\0')
            continue;

        const char *problem = line_problem(lines->text, escaped);
        if (problem != NULL)
            return report_error(OPS_EUSAGE,
                                "%s, line %d %s; leave only the key on each line, or write such a "
                                "key as kho prints it and add --escaped",
                                path, lines->number, problem);

        const size_t len = strlen(lines->text);
        if (len > KHO_KEY_MAX * (escaped ? 3 : 1))
            return report_error(
                OPS_EUSAGE,
                "%s, line %d: a key has at most %u bytes; leave only the key on each line", path,
                lines->number, KHO_KEY_MAX);

        problem = escaped ? NULL : key_field_problem((uint8_t *)lines->text, len);
        if (problem != NULL)
            return report_error(OPS_EUSAGE,
                                "%s, line %d: the key %s, or add --escaped if it is meant so", path,
                                lines->number, problem);

        int code = *lines->text != '\0' ? named_keys_add(list, args, lines->text) : EXIT_OK;
        if (code != EXIT_OK)
            return code;
    }
    return !ferror(lines->in) ? EXIT_OK
                              : report_error(-errno, "cannot read %s: %s", path, strerror(errno));
}

static int add_file(struct named_keys *list, const struct args *args, const char *path)
{
    struct line_reader lines = {.in = strcmp(path, "-") == 0 ? stdin : fopen(path, "re")};
    if (lines.in == NULL)
        return report_error(-errno, "cannot open %s: %s", path, strerror(errno));

    int code = add_lines(list, args, &lines, path);
    line_reader_fini(&lines);
    if (lines.in != stdin)
        fclose(lines.in);
    return code;
}

int named_keys_read(struct named_keys *list, const struct args *args, size_t first)
{
    const char *path = args_text(args, "keys-from");
    int code = path != NULL ? add_file(list, args, path) : EXIT_OK;
    for (size_t i = first; i < args->word_count && code == EXIT_OK; i++)
        code = named_keys_add(list, args, args->words[i]);
    return code;
}

static void count_visit(void *count, const struct kho_result *record)
{
    (void)record;
    ++*(uint64_t *)count;
}

/* Returns true if the key is known to have a record. */
static bool has_record(struct connection *connection, const char *collection, const char *key,
                       size_t key_len)
{
    uint64_t count = 0;
    const struct walk walk = {.visit = count_visit, .arg = &count};
    const struct kho_item item = {.key = key, .key_len = key_len};

    /* The command itself reports a failure, with the advice that suits it. */
    (void)walk_keys(walk, connection, collection, &item, 1);
    return count > 0;
}

int named_keys_check_columns(const struct args *args, size_t first, struct connection *connection,
                             const char *collection)
{
    if (args_flag(args, "literal") || args_flag(args, "escaped"))
        return EXIT_OK;

    for (size_t i = first; i < args->word_count; i++) {
        const char *text = args->words[i];
        const size_t len = strlen(text), column_len = first_column_len(text);
        if (column_len == len)
            continue;

        /* The right to erase allows looking up a key, but not a group. */
        if (args_flag(args, "group") ||
            (column_len > 0 && has_record(connection, collection, text, column_len) &&
             !has_record(connection, collection, text, len)))
            return report_error(OPS_EUSAGE,
                                "'%s' seems to have several columns; give only the key, or add "
                                "--literal if all of that is the key",
                                bytes_escape(text, len, &(struct key_text){0}));
    }
    return EXIT_OK;
}

void named_keys_fini(struct named_keys *list)
{
    for (size_t i = 0; i < list->count; i++)
        free((void *)list->items[i].key);
    free(list->items);
}
