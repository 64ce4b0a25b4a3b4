/* format_json.c: JSON, as a sequence of values (JSON lines, or pretty-printed values one after
 * another) or as the elements of a top-level array. An import accepts both forms, whether the
 * format is "json" or "jsonl". The value is the record's text, unaltered. The key is the string or
 * number that --key names, by default the member "id": a string is decoded, and a number is taken
 * as it is written. An envelope (format.h) gives the value, and also the key unless --key is given.
 *
 * The parser finds a record's end and its key in one pass, and starts again if the record is not
 * yet wholly in the buffer. An array of any size thus needs the memory of one element.
 *
 * A record without a usable key is reported and skipped. So is invalid JSON in a sequence, up to
 * the end of its line, or else to the next line that starts with '{'. In an array nothing marks the
 * next record, so invalid JSON ends the import. */
#include "client/tools/ops/format/format.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>

#include <internal/base/base.h>
#include <kho/error.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/format/format_json_text.h"

enum json_mode {
    JSON_BEFORE, /* the record has not been parsed */
    JSON_VALID,
    JSON_UNCLOSED,    /* the element has no end */
    JSON_TO_LINE_END, /* this and the next one skip invalid JSON */
    JSON_TO_OBJECT
};

enum { MEMBER_ENVELOPE_KEY, MEMBER_ENVELOPE_VALUE, MEMBER_KEY_FIELDS }; /* in s->json_members */

static bool in_array(const struct splitter *s)
{
    return s->json_position == JSON_ARRAY_OPENED || s->json_position == JSON_IN_ARRAY;
}

/* Returns the end of the buffered bytes that can belong to the current record. */
static size_t record_limit(const struct splitter *s)
{
    return kho_min(s->end, s->begin + s->options.value_max + FORMAT_TERMINATORS_MAX);
}

/* Advances s->scan to a record's first byte. The indentation of a line is part of its value. */
static void find_record(struct splitter *s)
{
    /* A '[' at the start normally opens an array of records. But in JSON lines with a numeric
     * --key, each line is itself an array, and the key is an index into it. */
    const bool unwraps =
        s->options.format == &format_json || !isdigit((uint8_t)*s->key_template.fields[0]);
    while (s->scan < record_limit(s)) {
        const uint8_t c = s->bytes[s->scan];
        if (c == '[' && unwraps &&
            (s->json_position == JSON_AT_START || s->json_position == JSON_ARRAY_CLOSED)) {
            s->json_position = JSON_ARRAY_OPENED;
        } else if (c == ']' && s->json_position == JSON_ARRAY_OPENED) {
            s->json_position = JSON_ARRAY_CLOSED;
        } else if (!json_text_is_space(c)) {
            s->json_position = in_array(s) ? JSON_IN_ARRAY : JSON_IN_SEQUENCE;
            return;
        }

        s->scan++;
        if ((c != ' ' && c != '\t') || in_array(s))
            splitter_skip(s, s->scan);
    }
}

/* Calls json_text_parse() for s->json_members. */
static bool find_members(struct splitter *s, struct json_text *text)
{
    struct json_member *members = s->json_members;
    members[MEMBER_ENVELOPE_KEY] = (struct json_member){.path = JSON_ENVELOPE_KEY};
    members[MEMBER_ENVELOPE_VALUE] = (struct json_member){.path = JSON_ENVELOPE_VALUE};
    for (size_t i = 0; i < s->key_template.count; i++)
        members[MEMBER_KEY_FIELDS + i] = (struct json_member){.path = s->key_template.fields[i]};
    return json_text_parse(text, members, MEMBER_KEY_FIELDS + s->key_template.count);
}

/* Finds the end of invalid JSON in a sequence. */
static bool skip_invalid(struct splitter *s)
{
    for (const uint8_t *at = s->bytes + s->scan; s->scan < s->end; at++, s->scan++)
        if (s->mode == JSON_TO_LINE_END
                ? format_is_line_end(*at)
                : *at == '{' && s->scan > s->begin && format_is_line_end(at[-1]))
            break;
    s->value_end = s->scan;
    return s->scan < s->end || s->ended;
}

static bool json_scan(struct splitter *s)
{
    if (s->mode != JSON_BEFORE)
        return skip_invalid(s);
    find_record(s);

    /* A long record is parsed again only once it has grown by a quarter, or may be complete. */
    const size_t len = record_limit(s) - s->begin;
    const bool is_final = s->ended || record_limit(s) < s->end;
    if (s->scan == s->end ? !(s->ended && in_array(s))
                          : !is_final && len > FORMAT_CHUNK && 4 * len < 5 * s->json_tried &&
                                s->bytes[s->end - 1] != '\n')
        return false;

    const uint8_t *first = s->bytes + s->scan, *end = s->bytes + record_limit(s);
    struct json_text text = {first, end};
    const bool is_value = find_members(s, &text);
    const uint8_t *at = text.begin;
    while (is_value && at < end && json_text_is_space(*at) &&
           (in_array(s) || !format_is_line_end(*at)))
        at++;
    s->json_tried = at == end && !is_final ? len : 0;
    if (s->json_tried > 0)
        return false;

    /* An element ends with a comma or a bracket. Any other record ends with its line, or at the
     * next object. */
    const bool is_ended = at == end     ? !in_array(s) && end == s->bytes + s->end
                          : in_array(s) ? *at == ',' || *at == ']'
                                        : format_is_line_end(*at) || (*at == '{' && *first == '{');
    s->mode = is_value && is_ended ? JSON_VALID : JSON_TO_LINE_END;
    if (!in_array(s) && s->mode != JSON_VALID) {
        if (first < at && *first == '{' && format_find_line_end(first, at) < at)
            s->mode = JSON_TO_OBJECT;
        return skip_invalid(s);
    }

    s->scan = (size_t)(at - s->bytes) + (at < end && in_array(s));
    s->value_end = s->scan;
    if (s->mode == JSON_VALID && at < end && !format_is_line_end(*at))
        s->value_end = (size_t)(text.begin - s->bytes);
    if (s->mode == JSON_VALID && in_array(s) && *at == ']')
        s->json_position = JSON_ARRAY_CLOSED;
    if (s->mode != JSON_VALID && at == end) {
        s->mode = JSON_UNCLOSED;
        s->scan = s->end;
    }
    return true;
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

/* Reports that a record lacks a usable member for its key, and lists those that it has. */
static int refuse_member(struct splitter *s, const struct format_record *record,
                         const struct json_member *member, bool enveloped)
{
    char keys[FIELD_ADVICE_MAX] = "";
    struct json_text text = {record->value, record->value + record->value_len};
    const bool is_found = member->value.begin != NULL;
    const bool is_object = is_found && *member->value.begin == '{';
    const bool has_array =
        !s->options.checks_export &&
        json_text_advise(is_object ? member->value : text, is_object ? member->path : "", keys);
    return splitter_fail(s, record->line, KHO_EMALFORMED,
                         "the record has no %s \"%.60s\"; name the key's member (%s)%s",
                         is_found ? "string or number in" : "member", member->path,
                         *keys != '\0' ? keys : "--key NAME",
                         enveloped ? ", or omit --key to keep the exported keys"
                         : has_array
                             ? ", or extract the array with the records, for example with jq"
                             : "");
}

/* Adds a member to the key. Returns 1 or an error. */
static int add_key_member(struct splitter *s, struct format_record *record, size_t index,
                          bool enveloped)
{
    struct json_text text = {record->value, record->value + record->value_len};
    struct json_member member = s->json_members[MEMBER_KEY_FIELDS + index];
    const char *path = member.path;

    /* The exact name comes first. An export without --key prefers an envelope to a similar one. */
    member.folds = member.value.begin == NULL &&
                   !(s->options.checks_export && path == s->options.format->default_key);
    if (member.folds && json_text_parse(&text, &member, 1) && member.matches > 1)
        member.value.begin = NULL;

    const struct json_text key = member.value;
    if (key.begin != NULL && (*key.begin == '-' || isdigit(*key.begin)))
        return splitter_add_key_field(s, record, index, key.begin, (size_t)(key.end - key.begin));
    if (key.begin == NULL || *key.begin != '"')
        return refuse_member(s, record, &member, enveloped);

    ssize_t len = json_text_decode(key, s->key, sizeof s->key);
    if (len == -EILSEQ)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the member \"%.60s\" contains an unpaired surrogate, which has no "
                             "UTF-8 form; name another with --key",
                             path);
    return splitter_add_key_field(s, record, index, s->key, (size_t)len);
}

/* Refuses a file of the format "json" whose only record may be a wrapper of the real ones. Returns
 * 1, -EAGAIN or -EINVAL. */
static int check_is_no_wrapper(struct splitter *s, const struct format_record *record)
{
    struct json_text text = {record->value, record->value + record->value_len};
    const uint8_t *at = s->bytes + s->scan, *end;
    const bool is_final = splitter_ahead(s, &end);
    while (at < end && json_text_is_space(*at))
        at++;
    if (at < end || !json_text_advise(text, "", (char[FIELD_ADVICE_MAX]){""}))
        return 1;
    return !is_final ? -EAGAIN
                     : splitter_fail(s, record->line, -EINVAL,
                                     "the file is one object with an array of objects; extract the "
                                     "array if it has the records, for example with jq, or give "
                                     "--format jsonl if the object is the record");
}

static int json_key(struct splitter *s, struct format_record *record)
{
    struct json_text text = {record->value, record->value + record->value_len};
    size_t offset = 0;
    if (s->mode == JSON_UNCLOSED)
        return splitter_fail(s, record->line, -EINVAL,
                             "the file ends before the JSON array is closed; it is truncated, or a "
                             "bracket or a quote is missing");

    /* What the scan has parsed and the reader has found to be UTF-8 needs no second check. After an
     * error in an array, the start of the next element is uncertain. */
    const char *error =
        s->mode == JSON_VALID && s->valid_utf8 ? NULL : json_text_check(text, &offset);
    if (error != NULL && s->json_position != JSON_IN_SEQUENCE)
        return splitter_fail(s, record->line, -EINVAL,
                             "invalid JSON at byte %zu of the array element that begins here: %s; "
                             "the rest of the file is skipped",
                             offset + 1, error);
    if (error != NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "invalid JSON at byte %zu of the record that begins here: %s",
                             offset + 1, error);

    /* The buffer has moved if this call was waiting. */
    if (s->waits)
        find_members(s, &text);
    const bool enveloped = envelope_open(s, record);
    if (enveloped && s->options.key_field == s->options.format->default_key)
        return 1;

    /* --key names members of the value, and not of its envelope. */
    if (enveloped) {
        record->key_len = 0;
        find_members(s, &(struct json_text){record->value, record->value + record->value_len});
    }
    int rc = 1;
    for (size_t i = 0; rc == 1 && i < s->key_template.count; i++)
        rc = add_key_member(s, record, i, enveloped);
    if (rc == 1 && s->records == 0 && s->options.format == &format_json &&
        s->json_position == JSON_IN_SEQUENCE && !enveloped)
        rc = check_is_no_wrapper(s, record);
    s->records += rc == 1;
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
