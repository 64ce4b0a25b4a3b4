/* named_keys.c: see named_keys.h. Whatever this file refuses can be written with --escaped. */
#include "client/tools/cli/common/named_keys.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/program/args.h>
#include <internal/program/lines.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/format/key_field.h"

#define BYTE_ORDER_MARK "\xEF\xBB\xBF"
#define DIGITS          "0123456789"

/* In a spreadsheet, an apostrophe or a formula such as ="007" keeps a number's leading zeros. A
 * word processor replaces quotes and apostrophes with the typographic ones of its language. */
static const char *const quotes[] = {"\"",     "'",      "=\"",    "\u2018", "\u2019", "\u201A",
                                     "\u201C", "\u201D", "\u201E", "\u00AB", "\u00BB"};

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

/* Returns what suggests that a text is not just a key, or NULL. */
static const char *text_problem(const char *text)
{
    size_t len = strlen(text);
    key_field_trim((const uint8_t *)text, &len);
    if (len < strlen(text))
        return "begins or ends with a space, which may be invisible";
    for (size_t i = 0; i < KHO_COUNT_OF(quotes); i++)
        if (begins_with(text, quotes[i]))
            return "begins with a quote or an apostrophe";
    if (begins_with(text, "{\"") || begins_with(text, "[\""))
        return "seems to be JSON";

    return first_column_len(text) < strlen(text) ? "seems to have several columns" : NULL;
}

/* Returns what is wrong with a line of a file of keys, or NULL. */
static const char *line_problem(const char *line, bool escaped)
{
    if (!utf8_is_text((const uint8_t *)line, (const uint8_t *)line + strlen(line)))
        return "has a tab, a control character or bytes that are not UTF-8";

    /* kho prints all other characters as they are, and must accept its own lists. */
    return escaped ? NULL : text_problem(line);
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
        if (len > (size_t)KHO_KEY_MAX * (escaped ? 3 : 1))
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

/* --- Checking against the records ------------------------------------------------------------- */

/* Returns why a key without a record is probably not the one that is meant, or NULL. */
static const char *doubt_about(const char *key)
{
    const char *problem = text_problem(key);
    for (const char *at = key; problem == NULL && *at != '\0'; at++)
        if ((uint8_t)*at >= 0x80)
            return "has letters that may be stored in another Unicode form";

    if (problem == NULL && key_field_problem((const uint8_t *)key, strlen(key)) != NULL)
        return "seems to be a number that a spreadsheet has altered";
    return problem;
}

static bool may_lack_zeros(const char *key)
{
    return key[0] != '0' && key[strspn(key, DIGITS)] == '\0' && strlen(key) < KHO_KEY_MAX / 2;
}

struct key_check {
    const struct key_evidence *evidence;
    bool groups; /* the keys name groups */
};

static bool may_lack_group_option(const struct key_check *check, const char *key)
{
    const int separator = check->evidence->separator;
    if (check->groups || separator <= 0)
        return false;

    const char *end = strchr(key, separator);
    return end == NULL || end[1] == '\0';
}

static int report_unchecked(int status)
{
    return report_error(status, "nothing was done, because the keys cannot be checked: %s",
                        ops_strerror(status));
}

/* Refuses a number that has no record if it has one with leading zeros. */
static int check_zeros(const struct key_check *check, const char *number)
{
    enum { ZEROS_MIN = 3, WIDTH_MAX = 12 }; /* that of a citizen's id */
    const struct key_evidence *evidence = check->evidence;
    const size_t len = strlen(number), count = kho_max(WIDTH_MAX, len + ZEROS_MIN) - len;

    /* Each padded key is an end of the longest one. */
    char *longest = ops_format("%0*d%s", (int)count, 0, number);
    struct kho_item padded[WIDTH_MAX];
    bool found[WIDTH_MAX] = {false};
    for (size_t i = 0; i < count; i++)
        padded[i] = (struct kho_item){.key = longest + i, .key_len = count + len - i};

    /* The person may have made both slips, and a group includes the key that is its name. */
    const bool groups = check->groups || may_lack_group_option(check, number);
    const int rc = evidence->find(evidence->arg, groups, padded, count, found);
    int code = rc < 0 ? report_unchecked(rc) : EXIT_OK;
    for (size_t i = 0; code == EXIT_OK && i < count; i++)
        if (found[i])
            code = report_error(
                OPS_EUSAGE,
                "nothing was done, because '%s' %s, unlike '%s'; a spreadsheet may "
                "have dropped its zeros, so correct it, or add --literal if it is right",
                number, evidence->absence, longest + i);
    free(longest);
    return code;
}

/* Checks a key that is known to have no record. */
static int check_absent(const struct key_check *check, const struct kho_item *item)
{
    const struct key_evidence *evidence = check->evidence;
    const char *key = item->key;
    bool is_group = false;
    const int rc = may_lack_group_option(check, key)
                       ? evidence->find(evidence->arg, true, item, 1, &is_group)
                       : 0;
    if (rc < 0)
        return report_unchecked(rc);

    const char *doubt = is_group ? "names a group, which needs --group" : doubt_about(key);
    if (doubt == NULL)
        return may_lack_zeros(key) ? check_zeros(check, key) : EXIT_OK;
    return report_error(
        OPS_EUSAGE,
        "nothing was done, because '%s' %s, and %s; correct it, or add --literal if it is right",
        bytes_escape(key, item->key_len, &(struct key_text){0}), evidence->absence, doubt);
}

/* Checks a key of which nothing is known but its text. */
static int check_text(const struct kho_item *item)
{
    const char *problem = text_problem(item->key);
    if (problem == NULL)
        return EXIT_OK;
    return report_error(
        OPS_EUSAGE,
        "nothing was done, because '%s' %s; correct it, or add --literal if it is right",
        bytes_escape(item->key, item->key_len, &(struct key_text){0}), problem);
}

int named_keys_check(const struct named_keys *list, const struct args *args,
                     const struct key_evidence *evidence)
{
    const struct key_check check = {evidence, args_flag(args, "group")};
    struct kho_item *suspects = NULL;
    size_t count = 0;
    if (args_flag(args, "literal") || args_flag(args, "escaped"))
        return EXIT_OK;

    /* A look-up is logged as an access, so only the keys that need one get it. */
    for (const struct kho_item *one = list->items; one < list->items + list->count; one++)
        if (doubt_about(one->key) != NULL || may_lack_zeros(one->key) ||
            may_lack_group_option(&check, one->key))
            *ARRAY_PUSH(suspects, count) = *one;
    if (count == 0)
        return EXIT_OK;

    bool *found = abort_if_null(calloc(count, sizeof *found));
    const int rc = evidence->find(evidence->arg, check.groups, suspects, count, found);
    int code = rc < 0 ? report_unchecked(rc) : EXIT_OK;
    for (size_t i = 0; code == EXIT_OK && i < count; i++)
        if (!found[i])
            code = rc == 0 ? check_absent(&check, &suspects[i]) : check_text(&suspects[i]);

    free(found);
    free(suspects);
    return code;
}

void named_keys_fini(struct named_keys *list)
{
    for (size_t i = 0; i < list->count; i++)
        free((void *)list->items[i].key);
    free(list->items);
}
