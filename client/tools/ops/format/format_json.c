/* format_json.c: JSON, as a sequence of values (JSON lines, or pretty-printed values one after
 * another) or as the elements of a top-level array. An import accepts both forms, whether the
 * format is "json" or "jsonl". The value is the record's text, unaltered. The key is the string or
 * number that --key names, by default the member "id": a string is decoded, and a number is taken
 * as it is written. An envelope (format.h) gives the value, and also the key unless --key is given.
 *
 * A valid object that is wholly in the buffer is parsed once, which finds its end and its key. For
 * any other record, the scanner follows strings and brackets to find the end, and the syntax is
 * checked afterwards. An array of any size thus needs the memory of one element.
 *
 * A record without a usable key is reported and skipped. So is invalid JSON in a sequence, where
 * the next line that starts with '{' starts the next record. In an array nothing marks the next
 * record, so invalid JSON ends the import. */
#include "client/tools/ops/format/format.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>

#include <internal/base/base.h>
#include <kho/error.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/format/format_json_text.h"

enum json_mode {
    JSON_BEFORE, /* before the first byte of a record */
    JSON_INSIDE,
    JSON_IN_STRING,
    JSON_IN_ESCAPE,
    JSON_AFTER,      /* after the closing bracket of a record in a sequence */
    JSON_TO_LINE_END /* in a line that is not a bracketed value */
};

enum { MEMBER_ENVELOPE_KEY, MEMBER_ENVELOPE_VALUE, MEMBER_KEY_FIELDS }; /* in s->json_members */

static bool in_array(const struct splitter *s)
{
    return s->json_position == JSON_ARRAY_OPENED || s->json_position == JSON_IN_ARRAY;
}

static bool end_record(struct splitter *s, size_t value_end, size_t next)
{
    s->value_end = value_end;
    s->scan = next;
    return true;
}

/* Ends a record whose brackets are still open at `at`, outside a top-level array. If the record's
 * line was cut off after '[', ',' or ':', the scanner has mistaken the next record for a nested
 * value. So if exactly one later line starts with '{', the broken record ends before that line,
 * which is scanned again. */
static bool end_broken_record(struct splitter *s, size_t at)
{
    if (s->json.restarts == 1 && !s->overlong && at - s->begin <= s->options.value_max)
        at = s->begin + s->json.restart;
    return end_record(s, at, at);
}

/* Handles a byte before a record. Returns true if it is the record's first byte. */
static bool starts_record(struct splitter *s, size_t at)
{
    uint8_t c = s->bytes[at];
    /* A '[' at the start normally opens an array of records. But in JSON lines with a numeric
     * --key, each line is itself an array, and the key is an index into it. */
    bool unwraps =
        s->options.format == &format_json || !isdigit((uint8_t)*s->key_template.fields[0]);
    if ((c == ' ' || c == '\t') && !in_array(s))
        return false; /* The indentation of a line is part of its value. */

    if (c == '[' && unwraps &&
        (s->json_position == JSON_AT_START || s->json_position == JSON_ARRAY_CLOSED)) {
        s->json_position = JSON_ARRAY_OPENED;
    } else if (c == ']' && s->json_position == JSON_ARRAY_OPENED) {
        s->json_position = JSON_ARRAY_CLOSED;
    } else if (!json_text_is_space(c)) {
        s->json_position = in_array(s) ? JSON_IN_ARRAY : JSON_IN_SEQUENCE;
        s->mode = in_array(s) || c == '{' || c == '[' ? JSON_INSIDE : JSON_TO_LINE_END;
        return true;
    }

    /* The byte belongs to no record. Anything that was discarded as too long before it was only
     * white space, and must not count against the next record. */
    splitter_skip(s, at + 1);
    s->overlong = false;
    return false;
}

/* Handles a byte that is in a record but not in a string. Returns true if the record has ended. */
static bool scan_structure(struct splitter *s, size_t at)
{
    struct json_scan *json = &s->json;
    uint8_t c = s->bytes[at];
    bool line_start = json->line_start;
    json->line_start = format_is_line_end(c);
    json->multiline |= json->line_start;
    if (json_text_is_space(c))
        return false;

    if (in_array(s) && json->depth == 0 && (c == ',' || c == ']')) {
        if (c == ']')
            s->json_position = JSON_ARRAY_CLOSED;
        return end_record(s, s->value_end, at + 1);
    }

    /* If no value can follow here, a line that starts with '{' begins the next record. Otherwise
     * end_broken_record() may still return to this line. */
    if (!in_array(s) && line_start && c == '{') {
        if (json->last != '[' && json->last != ',' && json->last != ':')
            return end_broken_record(s, at);
        json->restarts++;
        json->restart = at - s->begin;
    }

    /* If text follows an object that parse_object() has accepted, the whole must be checked. */
    json->parsed = false;
    json->last = c;
    s->value_end = at + 1;
    if (c == '"')
        s->mode = JSON_IN_STRING;
    else if (c == '{' || c == '[')
        json->depth++;
    else if ((c == '}' || c == ']') && json->depth > 0 && --json->depth == 0 && !in_array(s))
        s->mode = JSON_AFTER;
    return false;
}

/* Calls json_text_parse() for s->json_members. */
static int find_members(struct splitter *s, struct json_text *text)
{
    struct json_member *members = s->json_members;
    members[MEMBER_ENVELOPE_KEY] = (struct json_member){.path = JSON_ENVELOPE_KEY};
    members[MEMBER_ENVELOPE_VALUE] = (struct json_member){.path = JSON_ENVELOPE_VALUE};
    for (size_t i = 0; i < s->key_template.count; i++)
        members[MEMBER_KEY_FIELDS + i] = (struct json_member){.path = s->key_template.fields[i]};
    return json_text_parse(text, members, MEMBER_KEY_FIELDS + s->key_template.count);
}

/* Parses the object at `at`. Returns true if it is valid, and ends at s->value_end. */
static bool parse_object(struct splitter *s, size_t at)
{
    struct json_text text = {s->bytes + at, s->bytes + kho_min(s->end, at + KHO_VALUE_MAX)};
    s->json.parsed = find_members(s, &text) == 1;
    if (s->json.parsed) {
        s->value_end = (size_t)(text.begin - s->bytes);
        s->mode = in_array(s) ? JSON_INSIDE : JSON_AFTER;
    }
    return s->json.parsed;
}

static bool json_scan(struct splitter *s)
{
    s->json.parsed = false; /* the buffer may have moved since the last call */
    for (size_t at = s->scan; at < s->end; at++) {
        uint8_t c = s->bytes[at];
        bool first = s->mode == JSON_BEFORE;
        if (first && !starts_record(s, at))
            continue;

        /* A valid object that is wholly in the buffer needs no scan byte by byte. */
        if (first && c == '{' && parse_object(s, at)) {
            at = s->value_end - 1;
            continue;
        }

        if (s->mode == JSON_IN_STRING || s->mode == JSON_IN_ESCAPE) {
            if (!format_is_line_end(c)) {
                bool escaped = s->mode == JSON_IN_ESCAPE;
                if (escaped || c == '\\' || c == '"')
                    s->mode = escaped ? JSON_IN_STRING : c == '"' ? JSON_INSIDE : JSON_IN_ESCAPE;
                s->value_end = at + 1;
                continue;
            }

            /* A string cannot contain a line end, so the record is invalid. If this is the first
             * line of a record in a sequence, the record ends here. Otherwise its brackets still
             * decide. */
            s->mode = s->json.multiline || in_array(s) ? JSON_INSIDE : JSON_TO_LINE_END;
        }

        /* Outside its brackets, a record ends with its line or at the next object. After any other
         * text, the rest of the line becomes part of it, and json_key() checks the whole. */
        if (s->mode == JSON_INSIDE) {
            if (scan_structure(s, at))
                return true;
        } else if (format_is_line_end(c)) {
            return end_record(s, at, at + 1);
        } else if (s->mode == JSON_AFTER && c == '{') {
            return end_record(s, s->value_end, at);
        } else if (!json_text_is_space(c)) {
            s->json.parsed = false;
            s->mode = JSON_TO_LINE_END;
        }
    }

    s->scan = s->end;
    if (!s->ended || (s->mode == JSON_BEFORE && !in_array(s)))
        return false;
    if (in_array(s)) {
        /* The file ends inside the array. Return an empty record, even after an overlong element,
         * so that json_key() reports the unclosed array. */
        splitter_skip(s, s->end);
        s->overlong = false;
        s->json.unclosed_array = true;
        return true;
    }

    bool complete = s->mode == JSON_AFTER || s->mode == JSON_TO_LINE_END;
    return complete ? end_record(s, s->end, s->end) : end_broken_record(s, s->end);
}

/* Returns true if valid JSON is an envelope. It then sets the record's key and value. */
static bool envelope_open(struct splitter *s, struct format_record *record)
{
    struct json_text key = s->json_members[MEMBER_ENVELOPE_KEY].value;
    struct json_text value = s->json_members[MEMBER_ENVELOPE_VALUE].value;
    struct key_text escaped;
    if (key.begin == NULL || *key.begin != '"' || value.begin == NULL)
        return false;

    ssize_t len = json_text_decode(key, (uint8_t *)escaped.text, sizeof escaped.text);
    if (len < 0 || (size_t)len >= sizeof escaped.text)
        return false;
    escaped.text[len] = '\0';

    len = key_unescape(escaped.text, s->key, KHO_KEY_MAX);
    if (len <= 0 || splitter_set_key(s, record, s->key, (size_t)len) != 1)
        return false;

    record->value = value.begin;
    record->value_len = (size_t)(value.end - value.begin);
    return true;
}

/* Adds a member to the key. Returns 1, -ENOMEM without a message, or another error with one. */
static int add_key_member(struct splitter *s, struct format_record *record, size_t index,
                          bool enveloped)
{
    struct json_text text = {record->value, record->value + record->value_len};
    struct json_text key = s->json_members[MEMBER_KEY_FIELDS + index].value;
    const char *path = s->key_template.fields[index];
    if (key.begin == NULL && enveloped)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the exported value has no member \"%.60s\"; omit --key to keep the "
                             "exported keys",
                             path);
    if (key.begin == NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the record has no member \"%.60s\"; name the key with --key%s", path,
                             json_text_wraps_array(text)
                                 ? ". If this object wraps the array of records, "
                                   "extract the array first, for example with jq"
                                 : "");

    if (*key.begin == '-' || isdigit(*key.begin))
        return splitter_add_key_field(s, record, index, key.begin, (size_t)(key.end - key.begin));
    if (*key.begin != '"')
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the member \"%.60s\" is neither a string nor a number; name another "
                             "with --key",
                             path);

    ssize_t len = json_text_decode(key, s->key, sizeof s->key);
    if (len == -EILSEQ)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the member \"%.60s\" contains an unpaired surrogate, which has no "
                             "UTF-8 form; name another with --key",
                             path);
    return len < 0 ? -ENOMEM : splitter_add_key_field(s, record, index, s->key, (size_t)len);
}

static int json_key(struct splitter *s, struct format_record *record)
{
    struct json_text text = {record->value, record->value + record->value_len};
    size_t offset = 0;
    if (s->json.unclosed_array)
        return splitter_fail(s, record->line, -EINVAL,
                             "the file ends before the JSON array is closed; it is truncated, or a "
                             "bracket or a quote is missing");

    /* What the scan has parsed and the reader has found to be UTF-8 needs no second check. After an
     * error in an array, the start of the next element is uncertain. */
    const char *error = s->json.parsed && s->valid_utf8 ? NULL : json_text_check(text, &offset);
    if (error != NULL && s->json_position != JSON_IN_SEQUENCE)
        return splitter_fail(s, record->line, -EINVAL,
                             "invalid JSON at byte %zu of the array element that begins here: %s; "
                             "the rest of the file is skipped",
                             offset + 1, error);
    if (error != NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "invalid JSON at byte %zu of the record that begins here: %s",
                             offset + 1, error);

    int rc = s->json.parsed ? 1 : find_members(s, &text);
    const bool enveloped = rc == 1 && envelope_open(s, record);
    if (enveloped && s->options.key_field == s->options.format->default_key)
        return 1;

    /* --key names members of the value, and not of its envelope. */
    if (enveloped) {
        record->key_len = 0;
        rc = find_members(s, &(struct json_text){record->value, record->value + record->value_len});
    }
    for (size_t i = 0; rc == 1 && i < s->key_template.count; i++)
        rc = add_key_member(s, record, i, enveloped);
    if (rc == -ENOMEM)
        return splitter_fail(s, record->line, rc, "there is not enough memory to read the record");
    return rc;
}

const struct format format_json = {
    .name = "json",
    .suffixes = ".json",
    .default_key = "id",
    .separator = "", /* An export writes the brackets and the commas of the array. */
    .scan = json_scan,
    .key = json_key,
};

const struct format format_jsonl = {
    .name = "jsonl",
    .suffixes = ".jsonl .ndjson",
    .default_key = "id",
    .separator = "\n",
    .scan = json_scan,
    .key = json_key,
};
