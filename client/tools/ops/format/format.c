/* format.c: the code shared by all record formats: the splitter's buffer, lines and line numbers,
 * and error messages.
 *
 * splitter_reserve() provides space after the buffered bytes. splitter_next() calls the format to
 * find the end of the current record and its key. The buffer grows to about the record size limit
 * plus one chunk of read-ahead. A record that exceeds the limit ends the reading. */
#include "client/tools/ops/format/format.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <utf8proc.h>

#include <internal/base/base.h>
#include <kho/error.h>

#include "client/tools/ops/format/key_field.h"

enum { AHEAD_MAX = 64 << 10 };

static const struct format *const formats[] = {&format_deb822, &format_json, &format_jsonl,
                                               &format_csv,    &format_tsv,  &format_lines,
                                               &format_records};

const struct format *format_find(const char *name)
{
    for (size_t i = 0; i < KHO_COUNT_OF(formats); i++)
        if (strcmp(formats[i]->name, name) == 0)
            return formats[i];
    return NULL;
}

const struct format *format_guess(const char *file)
{
    const size_t len = strlen(file);
    for (size_t i = 0; i < KHO_COUNT_OF(formats); i++)
        for (const char *at = formats[i]->suffixes; *at != '\0'; at += *at == ' ') {
            const size_t one = strcspn(at, " ");
            if (one <= len && strncasecmp(file + len - one, at, one) == 0 &&
                (*at == '.' || file[len - one] == *at))
                return formats[i];
            at += one;
        }
    return NULL;
}

void splitter_init(struct splitter *s, const struct splitter_options *options)
{
    memset(s, 0, sizeof *s);
    s->options = *options;
    s->options.value_max = options->value_max != 0 ? options->value_max : KHO_VALUE_MAX;
    if (s->options.key_field == NULL)
        s->options.key_field = format_is_csv(options->format) && options->no_header
                                   ? "1"
                                   : options->format->default_key;
    s->options.source = options->source != NULL ? options->source : "-";
    bool valid = key_template_parse(&s->key_template, s->options.key_field);
    KHO_ASSERT(valid);
    s->line = 1;
    s->csv = options->csv;
}

void splitter_fini(struct splitter *s)
{
    free(s->bytes);
    free(s->header);
    s->bytes = s->header = NULL;
}

/* Returns the maximum size of a record, including its prefix but not the line ends after it. */
static size_t record_max(const struct splitter *s)
{
    return s->options.value_max + (s->options.format->write_prefix != NULL ? FORMAT_PREFIX_MAX : 0);
}

uint8_t *splitter_reserve(struct splitter *s, size_t *ret_space)
{
    if (s->begin > 0) {
        memmove(s->bytes, s->bytes + s->begin, s->end - s->begin);
        s->scan -= s->begin;
        s->seen -= s->begin;
        s->value_end -= kho_min(s->begin, s->value_end);
        s->end -= s->begin;
        s->begin = 0;
    }

    /* Double the buffer, but not beyond what the largest record and one more chunk need. */
    if (s->capacity - s->end < FORMAT_CHUNK) {
        size_t capacity = s->capacity == 0 ? 2 * (size_t)FORMAT_CHUNK : s->capacity * 2;
        size_t bound = record_max(s) + FORMAT_TERMINATORS_MAX + FORMAT_CHUNK;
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
        size_t step = kho_min((size_t)(to - from), 512);
        const uint8_t *lf = memchr(from, '\n', step);
        const uint8_t *cr = memchr(from, '\r', lf != NULL ? (size_t)(lf - from) : step);
        if (cr != NULL || lf != NULL)
            return cr != NULL ? cr : lf;
        from += step;
    }
    return to;
}

bool splitter_ahead(const struct splitter *s, const uint8_t **ret_end)
{
    *ret_end = s->bytes + kho_min(s->end, s->scan + AHEAD_MAX);
    return s->ended || s->end >= s->scan + AHEAD_MAX;
}

size_t detect_utf8_prefix(const uint8_t *bytes, size_t len)
{
    const uint64_t ones = UINT64_MAX / 0xFF;
    size_t at = 0;
    while (at < len) {
        /* Skip eight bytes at once if none is zero or has its top bit set. `ones` has a 1 in each
         * byte, and subtracting it sets the top bit of a zero byte. With fewer than eight bytes
         * left, the word 0 fails this test. */
        uint64_t word = len - at >= 8 ? kho_load64(bytes + at) : 0;
        uint64_t stops = (word | (word - ones)) & ones << 7;
        if (stops == 0) {
            at += 8;
            continue;
        }

        /* A borrow marks only bytes after a zero, so the first mark is exact. */
        at += (size_t)__builtin_ctzll(stops) / 8;
        int32_t c;
        const ssize_t size = utf8proc_iterate(bytes + at, (ssize_t)(len - at), &c);
        if (c <= 0)
            return at;
        at += (size_t)size;
    }
    return at;
}

void splitter_skip(struct splitter *s, size_t to)
{
    count_lines(s, s->bytes + s->begin, s->bytes + to);
    s->begin = to;
    s->scan = kho_max(s->scan, to);
    s->seen = kho_max(s->seen, s->scan);
    s->value_end = kho_max(s->value_end, to);
}

bool splitter_line(struct splitter *s, size_t *ret_begin, size_t *ret_end)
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

    if (s->scan == s->end)
        return false;

    /* Resume the search where the last call stopped, so that a long line is searched only once. The
     * file's last line needs no terminator. */
    s->seen = kho_max(s->seen, s->scan);
    s->seen = (size_t)(format_find_line_end(s->bytes + s->seen, s->bytes + s->end) - s->bytes);
    if (s->seen == s->end && !s->ended)
        return false;

    *ret_begin = s->scan;
    *ret_end = s->seen;
    s->scanned_cr = s->seen < s->end && s->bytes[s->seen] == '\r';
    s->scan = s->seen + (s->seen < s->end);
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

bool splitter_skip_bom(struct splitter *s)
{
    for (;;) {
        const size_t len = kho_min(s->end - s->begin, strlen(FORMAT_BOM));
        const bool matches = memcmp(s->bytes + s->begin, FORMAT_BOM, len) == 0;
        if (!matches || len < strlen(FORMAT_BOM))
            return !matches || s->ended;
        s->has_bom = true;
        splitter_skip(s, s->begin + len);
    }
}

int splitter_next(struct splitter *s, struct format_record *ret_record)
{
    if (s->refused || s->bytes == NULL)
        return 0;

    if (!s->started) {
        if (s->line == 1 && s->scan == s->begin && !splitter_skip_bom(s))
            return 0;
        int rc = s->options.format->start != NULL ? s->options.format->start(s) : 1;
        s->refused = rc < 0;
        s->started = rc == 1;
        if (rc != 1)
            return rc;
    }

    for (;;) {
        /* The second limit applies whether or not the record has ended, so that the result does not
         * depend on the sizes of the reads. */
        const bool is_whole = s->waits || s->options.format->scan(s);
        struct format_record record = {
            .value = s->bytes + s->begin,
            .value_len = is_whole && s->value_end > s->begin ? s->value_end - s->begin : 0,
            .line = s->line,
        };
        s->refused = record.value_len > record_max(s) || (is_whole ? s->scan : s->end) - s->begin >
                                                             record_max(s) + FORMAT_TERMINATORS_MAX;
        if (s->refused)
            return splitter_fail(s, s->line, KHO_EVALUESIZE,
                                 "the record that begins here exceeds the value size limit of %zu "
                                 "bytes, so the rest of the file is skipped; check its quotes, "
                                 "split it, or store only a reference to its data",
                                 s->options.value_max);

        int rc = is_whole ? s->options.format->key(s, &record) : 0;
        s->waits = rc == -EAGAIN;
        if (!is_whole || s->waits)
            return 0;

        splitter_skip(s, s->scan);
        s->mode = 0;
        s->csv_scan = (struct csv_scan){0};

        /* A result of 0 means that the text was not a record, but for example a header. -EINVAL
         * refuses the rest of the file. */
        if (rc == 1)
            *ret_record = record;
        s->refused |= rc == -EINVAL;
        if (rc != 0)
            return rc;
    }
}

bool splitter_feed(struct splitter *s, const void *bytes, size_t len)
{
    for (size_t at = 0, space; at < len; at += space) {
        uint8_t *to = splitter_reserve(s, &space);
        if (to == NULL)
            return false;
        space = kho_min(space, len - at);
        memcpy(to, (const uint8_t *)bytes + at, space);
        splitter_filled(s, space);
    }
    return true;
}

enum format_fit format_fit(struct splitter *s, const struct format_record *record)
{
    /* Only the buffer remains. */
    uint8_t *bytes = s->bytes;
    const size_t capacity = s->capacity;
    const struct splitter_options options = s->options;
    free(s->header);
    splitter_init(s, &options);
    s->bytes = bytes;
    s->capacity = capacity;
    s->started = true; /* the value is not the start of a file, and keeps a byte order mark */
    snprintf(s->message, sizeof s->message, "an import would not read its bytes as one record");

    const char *separator = s->options.format->separator;
    uint8_t prefix[FORMAT_PREFIX_MAX];
    size_t prefix_len = s->options.format->write_prefix != NULL
                            ? s->options.format->write_prefix(record, prefix)
                            : 0;
    if (!splitter_feed(s, prefix, prefix_len) ||
        !splitter_feed(s, record->value, record->value_len) ||
        !splitter_feed(s, separator, strlen(separator)))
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
