/* format.c: the code shared by all record formats: the splitter's buffer, lines and line numbers,
 * overlong records, and error messages.
 *
 * splitter_reserve() provides space after the buffered bytes. splitter_next() calls the format to
 * find the end of the current record and its key. The buffer grows to about the record size limit
 * plus one chunk of read-ahead. A record that exceeds the limit is discarded chunk by chunk until
 * its end is found. It is then reported once, with the line on which it began. */
#include "client/tools/ops/format/format.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <internal/base/base.h>
#include <kho/error.h>

#include "client/tools/ops/format/key_field.h"

/* Allowance for the terminators after a value: "\r\n", plus an empty line for deb822. */
enum { TERMINATORS_MAX = 8 };

static const struct format *const formats[] = {&format_deb822, &format_json, &format_jsonl,
                                               &format_csv,    &format_tsv,  &format_lines,
                                               &format_records};
enum { FORMATS = sizeof formats / sizeof formats[0] };

const struct format *format_find(const char *name)
{
    for (size_t i = 0; i < FORMATS; i++)
        if (strcmp(formats[i]->name, name) == 0)
            return formats[i];
    return NULL;
}

const char *format_names(void)
{
    return "deb822, json, jsonl, csv, tsv, lines, records";
}

static bool has_suffix(const char *suffixes, const char *suffix)
{
    size_t len = strlen(suffix);
    for (const char *at = suffixes; *at != '\0';) {
        size_t one = strcspn(at, " ");
        if (one == len && strncasecmp(at, suffix, len) == 0)
            return true;
        at += one;
        at += *at == ' ';
    }
    return false;
}

const struct format *format_guess(const char *file)
{
    const char *slash = strrchr(file, '/');
    const char *name = slash != NULL ? slash + 1 : file;
    /* Debian's package indexes have no suffix; apt keeps them as HOST_…_Packages. */
    size_t len = strlen(name);
    if (len >= 8 && strcmp(name + len - 8, "Packages") == 0)
        return &format_deb822;
    if (len >= 7 && strcmp(name + len - 7, "Sources") == 0)
        return &format_deb822;
    const char *dot = strrchr(name, '.');
    for (size_t i = 0; dot != NULL && i < FORMATS; i++)
        if (has_suffix(formats[i]->suffixes, dot))
            return formats[i];
    return NULL;
}

void splitter_init(struct splitter *s, const struct splitter_options *options)
{
    memset(s, 0, sizeof *s);
    s->options = *options;
    if (s->options.value_max == 0)
        s->options.value_max = KHO_VALUE_MAX;
    if (s->options.key_field == NULL)
        s->options.key_field = format_is_csv(options->format) && options->no_header
                                   ? "1"
                                   : options->format->default_key;
    if (s->options.source == NULL)
        s->options.source = "-";
    bool valid = key_template_parse(&s->key_template, s->options.key_field);
    KHO_ASSERT(valid);
    s->line = 1;
    s->csv = options->csv;
}

void splitter_fini(struct splitter *s)
{
    free(s->bytes);
    free(s->header);
    s->bytes = NULL;
    s->header = NULL;
}

void splitter_reset(struct splitter *s)
{
    uint8_t *bytes = s->bytes;
    size_t capacity = s->capacity;
    struct splitter_options options = s->options;
    free(s->header);
    splitter_init(s, &options);
    s->bytes = bytes;
    s->capacity = capacity;
}

/* Returns the maximum size of a record, including its prefix but not the line ends after it. */
static size_t record_max(const struct splitter *s)
{
    return s->options.value_max + (s->options.format->write_prefix != NULL ? FORMAT_PREFIX_MAX : 0);
}

uint8_t *splitter_reserve(struct splitter *s, size_t *ret_space)
{
    if (s->begin > 0) {
        size_t consumed = s->begin;
        memmove(s->bytes, s->bytes + consumed, s->end - consumed);
        s->begin = 0;
        s->scan -= consumed;
        s->seen -= consumed;
        s->value_end = s->value_end > consumed ? s->value_end - consumed : 0;
        s->end -= consumed;
    }

    /* Double the buffer, but not beyond what the largest record and one more chunk need. */
    if (s->capacity - s->end < FORMAT_CHUNK) {
        size_t capacity = s->capacity == 0 ? 2 * (size_t)FORMAT_CHUNK : s->capacity * 2;
        size_t bound = record_max(s) + TERMINATORS_MAX + FORMAT_CHUNK;
        if (capacity > bound && bound >= s->end + FORMAT_CHUNK)
            capacity = bound;
        uint8_t *bytes = realloc(s->bytes, capacity);
        if (bytes == NULL)
            return NULL;
        s->bytes = bytes;
        s->capacity = capacity;
    }

    *ret_space = s->capacity - s->end;
    return s->bytes + s->end;
}

void splitter_filled(struct splitter *s, size_t len)
{
    s->end += len;
}

void splitter_end(struct splitter *s)
{
    s->ended = true;
}

bool splitter_saw_end_marker(const struct splitter *s)
{
    return s->json_position == JSON_ARRAY_CLOSED ||
           (s->options.format->trailer_prefix != NULL && s->header_done);
}

/* Adds the line ends in [from, to) to s->line. LF, CRLF and CR each end a line, except in the
 * binary "records" format, where only LF does. */
static void count_lines(struct splitter *s, const uint8_t *from, const uint8_t *to)
{
    if (from == to)
        return;
    if (s->options.format->write_prefix == NULL) {
        s->line -= s->counted_cr && *from == '\n';
        s->counted_cr = to[-1] == '\r';
        for (const uint8_t *at = from; (at = memchr(at, '\r', (size_t)(to - at))) != NULL;)
            s->line += ++at == to || *at != '\n';
    }
    for (; (from = memchr(from, '\n', (size_t)(to - from))) != NULL; from++)
        s->line++;
}

const uint8_t *format_find_line_end(const uint8_t *from, const uint8_t *to)
{
    /* Search in short steps. Otherwise, in a file whose lines end with CR alone, the search for an
     * LF would run to the end of the buffer for every line. */
    while (from < to) {
        size_t step = to - from < 512 ? (size_t)(to - from) : 512;
        const uint8_t *lf = memchr(from, '\n', step);
        const uint8_t *cr = memchr(from, '\r', lf != NULL ? (size_t)(lf - from) : step);
        if (cr != NULL || lf != NULL)
            return cr != NULL ? cr : lf;
        from += step;
    }
    return to;
}

void splitter_skip(struct splitter *s, size_t to)
{
    count_lines(s, s->bytes + s->begin, s->bytes + to);
    s->begin = to;
    if (s->scan < to)
        s->scan = to;
    if (s->seen < s->scan)
        s->seen = s->scan;
    if (s->value_end < to)
        s->value_end = to;
}

bool splitter_line(struct splitter *s, size_t *ret_end, size_t *ret_next)
{
    /* The LF of a CRLF may arrive in a later chunk than its CR, so it is skipped only now. */
    if (s->scanned_cr && s->scan < s->end) {
        s->scanned_cr = false;

        /* Between records, the LF is discarded. Within a record, it stays part of the value. */
        if (s->bytes[s->scan] == '\n' && s->scan == s->begin)
            splitter_skip(s, s->scan + 1);
        else if (s->bytes[s->scan] == '\n')
            s->scan++;
    }

    if (s->scan == s->end) {
        /* An overlong record whose bytes were all discarded must still end, so that it is
         * reported. */
        *ret_end = *ret_next = s->end;
        return s->ended && s->overlong;
    }

    /* Resume the search where the last call stopped, so that a long line is searched only once. The
     * file's last line needs no terminator. */
    if (s->seen < s->scan)
        s->seen = s->scan;
    s->seen = (size_t)(format_find_line_end(s->bytes + s->seen, s->bytes + s->end) - s->bytes);
    *ret_end = *ret_next = s->seen;
    if (s->seen == s->end)
        return s->ended;

    s->scanned_cr = s->bytes[s->seen] == '\r';
    ++*ret_next;
    return true;
}

int splitter_fail(struct splitter *s, uint64_t line, int code, const char *message_format, ...)
{
    int len = snprintf(s->message, sizeof s->message, "%.120s:%llu: ", s->options.source,
                       (unsigned long long)line);
    va_list list;
    va_start(list, message_format);
    vsnprintf(s->message + len, sizeof s->message - (size_t)len, message_format, list);
    va_end(list);
    return code;
}

int splitter_set_key(struct splitter *s, struct format_record *record, const uint8_t *key,
                     size_t len)
{
    if (len == 0)
        return splitter_fail(s, record->line, KHO_EKEYSIZE,
                             "the record's key is empty; choose another field with --key");
    if (len > KHO_KEY_MAX)
        return splitter_fail(s, record->line, KHO_EKEYSIZE,
                             "the record's key has %zu bytes, but the limit is %u; choose another "
                             "field with --key",
                             len, KHO_KEY_MAX);
    record->key = key;
    record->key_len = len;
    return 1;
}

/* Appends to the composed key. Bytes that do not fit are only counted. */
static void key_append(struct splitter *s, struct format_record *record, const void *text,
                       size_t len)
{
    if (record->key_len + len <= sizeof s->composed_key)
        memcpy(s->composed_key + record->key_len, text, len);
    record->key_len += len;
}

int splitter_add_key_field(struct splitter *s, struct format_record *record, size_t index,
                           const uint8_t *text, size_t len)
{
    const struct key_template *key = &s->key_template;
    const char *after = key->literals[index + 1];

    if (!s->options.literal && len <= KHO_KEY_MAX) {
        text = key_field_trim(text, &len);
        const char *problem = len > 0 ? key_field_problem(text, len) : NULL;
        if (problem != NULL)
            return splitter_fail(s, record->line, KHO_EMALFORMED,
                                 "the key %.*s %s, or give --literal if the key is meant so",
                                 (int)kho_min(len, 60), (const char *)text, problem);
    }

    /* A key without a template has the option's own string as its name, and needs no copy. */
    if (key->fields[index] == s->options.key_field)
        return splitter_set_key(s, record, text, len);
    if (len == 0)
        return splitter_fail(s, record->line, KHO_EKEYSIZE,
                             "the key's field \"%.60s\" is empty; choose another field with --key",
                             key->fields[index]);

    /* A field must not contain the punctuation that ends it in the template. Its record could
     * otherwise get the key of another, or join the group of another citizen. */
    if (ispunct((uint8_t)*after) && memchr(text, *after, kho_min(len, KHO_KEY_MAX)) != NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the key's field \"%.60s\" contains '%c', which also ends it in "
                             "--key; correct the record, or choose another character",
                             key->fields[index], *after);

    if (index == 0)
        key_append(s, record, key->literals[0], strlen(key->literals[0]));
    size_t begin = record->key_len, after_len = strlen(after);
    key_append(s, record, text, len);
    key_append(s, record, after, after_len);

    /* Any other text between two fields must also first occur where the field ends. The search
     * omits the last byte, so that it cannot find that regular occurrence. */
    if (index + 1 < key->count && record->key_len <= sizeof s->composed_key &&
        memmem(s->composed_key + begin, len + after_len - 1, after, after_len) != NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the key's field \"%.60s\" overlaps the '%.20s' that ends it in "
                             "--key; choose another separator",
                             key->fields[index], after);
    return splitter_set_key(s, record, s->composed_key, record->key_len);
}

/* Skips a byte order mark, and lets the format inspect the start of the file. Returns 1 when that
 * is done, 0 if more bytes are needed, or -EINVAL. */
static int inspect_file_start(struct splitter *s)
{
    const struct format *format = s->options.format;
    if (s->stage == SPLITTER_BYTE_ORDER_MARK) {
        size_t buffered = s->end < 3 ? s->end : 3;
        bool matches = memcmp(s->bytes, FORMAT_BOM, buffered) == 0;
        if (matches && buffered < 3 && !s->ended)
            return 0;
        s->has_bom = matches && buffered == 3;
        if (s->has_bom)
            splitter_skip(s, buffered);
        s->stage = SPLITTER_START;
    }

    int rc = format->start != NULL ? format->start(s) : 1;
    if (rc == 1)
        s->stage = SPLITTER_RECORDS;
    return rc;
}

bool format_is_blank(const uint8_t *from, const uint8_t *to)
{
    while (from < to && (*from == ' ' || *from == '\t' || *from == '\r'))
        from++;
    return from == to;
}

/* Discards the buffered part of a record that is too long. White space alone does not count as the
 * start of a record. */
static void discard_overlong_part(struct splitter *s)
{
    if (!s->overlong) {
        s->overlong = true;
        s->record_line = s->line;
    }
    size_t to = s->end;
    if (!format_is_blank(s->bytes + s->scan, s->bytes + to)) {
        s->in_record = true;
        s->midline = true;
    }
    s->scan = to;
    s->seen = to;
    splitter_skip(s, to);
}

/* Returns true if the record that ends at `to` is too long, either without or with its line ends.
 * splitter_next() applies the second limit to incomplete records. Applying it here too makes the
 * result independent of how the input was divided into chunks. */
static bool is_overlong(const struct splitter *s, size_t value_len, size_t to)
{
    return s->overlong || value_len > record_max(s) ||
           to - s->begin > record_max(s) + TERMINATORS_MAX;
}

int splitter_next(struct splitter *s, struct format_record *ret_record)
{
    if (s->refused || s->bytes == NULL)
        return 0;

    if (s->stage != SPLITTER_RECORDS) {
        int rc = inspect_file_start(s);
        s->refused = rc < 0;
        if (rc != 1)
            return rc;
    }

    for (;;) {
        /* The record has not ended yet. If it is already too long, its bytes are dropped, so that
         * the buffer stays bounded. */
        if (!s->options.format->scan(s)) {
            if (s->end - s->begin > record_max(s) + TERMINATORS_MAX)
                discard_overlong_part(s);
            return 0;
        }

        struct format_record record = {
            .value = s->bytes + s->begin,
            .value_len = s->value_end > s->begin ? s->value_end - s->begin : 0,
            .line = s->overlong ? s->record_line : s->line,
        };
        bool overlong = is_overlong(s, record.value_len, s->scan);
        int rc = overlong ? splitter_fail(s, record.line, KHO_EVALUESIZE,
                                          "the record that begins here exceeds the value size "
                                          "limit of %zu bytes; split it, or store the data "
                                          "elsewhere and keep only a reference to it",
                                          s->options.value_max)
                          : s->options.format->key(s, &record);

        splitter_skip(s, s->scan);
        s->overlong = false;
        s->in_record = false;
        s->midline = false;
        s->mode = 0;
        s->json = (struct json_scan){0};

        /* A result of 0 means that the text was not a record, but for example a header. -EINVAL
         * refuses the rest of the file. */
        if (rc == 1)
            *ret_record = record;
        s->refused |= rc == -EINVAL;
        if (rc != 0)
            return rc;
    }
}

static bool feed(struct splitter *s, const void *bytes, size_t len)
{
    const uint8_t *from = bytes;
    while (len > 0) {
        size_t space;
        uint8_t *to = splitter_reserve(s, &space);
        if (to == NULL)
            return false;
        size_t part = len < space ? len : space;
        memcpy(to, from, part);
        splitter_filled(s, part);
        from += part;
        len -= part;
        if (len > 0 && s->options.format->scan(s))
            return false; /* the scanner found a record end before all bytes were fed */
    }
    return true;
}

enum format_fit format_fit(struct splitter *s, const struct format_record *record)
{
    splitter_reset(s);
    /* Skip inspect_file_start(), which would strip a byte order mark from the value. */
    s->stage = SPLITTER_RECORDS;
    snprintf(s->message, sizeof s->message, "an import would not read its bytes as one record");

    const char *separator = s->options.format->separator;
    uint8_t prefix[FORMAT_PREFIX_MAX];
    if (s->options.format->write_prefix != NULL &&
        !feed(s, prefix, s->options.format->write_prefix(record, prefix)))
        return FORMAT_INVALID;
    if (record->value_len > 0 && !feed(s, record->value, record->value_len))
        return FORMAT_INVALID;
    if (!feed(s, separator, strlen(separator)))
        return FORMAT_INVALID;
    splitter_end(s);

    /* A stanza without the key's field is intact, and an import reads it with another --key. */
    struct format_record got;
    if (splitter_next(s, &got) != 1)
        return s->keyless_len > 0 && s->keyless_len == record->value_len ? FORMAT_OTHER_KEY
                                                                         : FORMAT_INVALID;
    if (!kho_bytes_equal(got.value, got.value_len, record->value, record->value_len))
        return FORMAT_INVALID;
    if (s->options.format == &format_lines)
        return FORMAT_FITS; /* this format stores no keys, so there is no key to compare */
    return kho_bytes_equal(got.key, got.key_len, record->key, record->key_len) ? FORMAT_FITS
                                                                               : FORMAT_OTHER_KEY;
}
