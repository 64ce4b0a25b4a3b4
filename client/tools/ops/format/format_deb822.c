/* format_deb822.c: Debian's control format (man deb822): stanzas of "Field: text" lines, separated
 * by empty lines. A line that starts with white space continues the field above it. The value is
 * the stanza without its last line end. The key is the first line of one field, by default Package.
 * Field names are case-insensitive.
 *
 * As in apt, a line of only white space counts as empty. A stanza is reported and skipped if it
 * lacks the key field, or has a line that is neither a field nor a continuation. */
#include "client/tools/ops/format/format.h"

#include <string.h>
#include <strings.h>

#include <kho/error.h>

#include "client/tools/ops/format/key_field.h"

static bool deb822_scan(struct splitter *s)
{
    size_t end, next;
    while (splitter_line(s, &end, &next)) {
        const bool blank = format_is_blank(s->bytes + s->scan, s->bytes + end);
        s->scan = next;
        if (!blank)
            s->value_end = end;
        else if (s->value_end > s->begin ||
                 end - s->begin > s->options.value_max + FORMAT_TERMINATORS_MAX)
            return true;
        else
            splitter_skip(s, next);
    }
    return s->ended && s->value_end > s->begin;
}

/* Classifies one line of a stanza. Returns 1 for the key field, 0 for another field or a
 * continuation, and KHO_EMALFORMED otherwise. */
static int match_line(const char *name, const uint8_t *line, const uint8_t *end,
                      const uint8_t **ret_text)
{
    if (format_is_blank(line, line + 1))
        return 0;
    const uint8_t *colon = memchr(line, ':', (size_t)(end - line));
    if (colon == NULL || colon == line)
        return KHO_EMALFORMED;
    size_t len = strlen(name);
    *ret_text = colon + 1;
    return (size_t)(colon - line) == len && strncasecmp((const char *)line, name, len) == 0;
}

static int add_key_field(struct splitter *s, struct format_record *record, size_t index)
{
    const char *name = s->key_template.fields[index];
    const uint8_t *at = record->value;
    const uint8_t *stanza_end = at + record->value_len;
    uint64_t line = record->line;
    int found = 0;

    /* The loop continues after a match, in order to find malformed lines and a repeated field. */
    for (const uint8_t *next; at < stanza_end; at = next, line++) {
        const uint8_t *end = format_find_line_end(at, stanza_end);
        next = end < stanza_end ? end + 1 : stanza_end;
        if (next < stanza_end && *end == '\r' && *next == '\n')
            next++;

        const uint8_t *text = NULL;
        int rc = match_line(name, at, end, &text);
        if (rc < 0)
            return splitter_fail(s, line, rc,
                                 "the line is neither a field (\"Name: text\") nor a continuation "
                                 "(a space, then text); check --format");
        if (rc == 1 && found == 1)
            return splitter_fail(
                s, line, KHO_EMALFORMED,
                "the field %.60s appears twice in this stanza; separate stanzas with an "
                "empty line",
                name);

        if (rc == 1) {
            size_t len = (size_t)(end - text);
            text = key_field_trim(text, &len);
            found = splitter_add_key_field(s, record, index, text, len);
            if (found < 0)
                return found;
        }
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
