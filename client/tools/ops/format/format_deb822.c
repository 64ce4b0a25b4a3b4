/* format_deb822.c: Debian's control format (man deb822): stanzas of "Field: text" lines, separated
 * by empty lines. A line that starts with white space continues the field above it. The value is
 * the stanza without its last line end. The key is the first line of one field, by default Package.
 * Field names are case-insensitive.
 *
 * As in apt, a line of only white space counts as empty. A stanza is reported and skipped if it
 * lacks the key field, or has a line that is neither a field nor a continuation. */
#include "client/tools/ops/format/format.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include <kho/error.h>

#include "client/tools/ops/format/key_field.h"

static bool deb822_scan(struct splitter *s)
{
    for (size_t at, end; splitter_line(s, &at, &end);) {
        while (at < end && isblank(s->bytes[at]))
            at++;
        if (at < end)
            s->value_end = end;
        else if (s->value_end > s->begin ||
                 end - s->begin > s->options.value_max + FORMAT_TERMINATORS_MAX)
            return true;
        else
            splitter_skip(s, s->scan);
    }
    return s->ended && s->value_end > s->begin;
}

static int add_key_field(struct splitter *s, struct format_record *record, size_t index)
{
    const char *name = s->key_template.fields[index];
    const size_t name_len = strlen(name);
    const uint8_t *at = record->value, *stanza_end = at + record->value_len;
    uint64_t line = record->line;
    int found = 0;

    /* The loop continues after a match, in order to find malformed lines and a repeated field. */
    for (const uint8_t *next; at < stanza_end; at = next, line++) {
        const uint8_t *end = format_find_line_end(at, stanza_end);
        next = end < stanza_end ? end + 1 : stanza_end;
        if (next < stanza_end && *end == '\r' && *next == '\n')
            next++;

        if (isblank(*at))
            continue;
        const uint8_t *colon = memchr(at, ':', (size_t)(end - at));
        if (colon == NULL || colon == at)
            return splitter_fail(s, line, KHO_EMALFORMED,
                                 "the line is neither a field (\"Name: text\") nor a continuation "
                                 "(a space, then text); check --format");
        if ((size_t)(colon - at) != name_len || strncasecmp((const char *)at, name, name_len) != 0)
            continue;
        if (found == 1)
            return splitter_fail(
                s, line, KHO_EMALFORMED,
                "the field %.60s appears twice in this stanza; separate stanzas with an "
                "empty line",
                name);

        size_t len = (size_t)(end - colon - 1);
        const uint8_t *text = key_field_trim(colon + 1, &len);
        found = splitter_add_key_field(s, record, index, text, len);
        if (found < 0)
            return found;
    }

    s->keyless_len = found == 0 ? record->value_len : 0;
    if (found == 0)
        return splitter_fail(
            s, record->line, KHO_EMALFORMED,
            "the stanza that begins here has no field %.60s; name the key field with --key", name);
    return 1;
}

static int deb822_key(struct splitter *s, struct format_record *record)
{
    int rc = 1;
    for (size_t i = 0; rc == 1 && i < s->key_template.count; i++)
        rc = add_key_field(s, record, i);
    return rc;
}

const struct format format_deb822 = {
    .name = "deb822",
    .suffixes = ".deb822 .dsc .changes .control Packages Sources", /* as in apt's HOST_…_Packages */
    .default_key = "Package",
    .separator = "\n\n",
    .scan = deb822_scan,
    .key = deb822_key,
};
