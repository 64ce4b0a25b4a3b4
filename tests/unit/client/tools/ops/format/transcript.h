/* transcript.h: checks the output of a splitter. A file must yield the same records however its
 * bytes are divided between reads. */
#ifndef KHO_TESTS_UNIT_CLIENT_TOOLS_OPS_FORMAT_TRANSCRIPT_H
#define KHO_TESTS_UNIT_CLIENT_TOOLS_OPS_FORMAT_TRANSCRIPT_H

#include "tests/lib/unit.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <kho/error.h>

#include "client/tools/ops/format/format.h"

/* The output of a splitter as text: "key@line=value|" for each record and "!message|" for each
 * error. A NUL byte appears as "~". */
struct transcript {
    char text[8192];
    size_t len;
};

static inline void append_text(struct transcript *transcript, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
static inline void append_text(struct transcript *transcript, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    int len = vsnprintf(transcript->text + transcript->len,
                        sizeof transcript->text - transcript->len, format, list);
    va_end(list);
    assert_true(len >= 0 && (size_t)len < sizeof transcript->text - transcript->len);
    transcript->len += (size_t)len;
}

static inline void append_bytes(struct transcript *transcript, const uint8_t *bytes, size_t len)
{
    assert_true(len < sizeof transcript->text - transcript->len);
    for (size_t i = 0; i < len; i++)
        transcript->text[transcript->len++] = bytes[i] != 0 ? (char)bytes[i] : '~';
    transcript->text[transcript->len] = '\0';
}

static inline void take_all(struct splitter *s, struct transcript *transcript)
{
    struct format_record record;
    int rc;
    while ((rc = splitter_next(s, &record)) != 0) {
        if (rc == 1) {
            append_bytes(transcript, record.key, record.key_len);
            append_text(transcript, "@%llu=", (unsigned long long)record.line);
            append_bytes(transcript, record.value, record.value_len);
            append_text(transcript, "|");
        } else {
            append_text(transcript, "!%s|", s->message);
        }
        if (rc == -EINVAL)
            break;
    }
}

static inline void feed(struct splitter *s, struct transcript *transcript, const char *bytes,
                        size_t len)
{
    while (len > 0) {
        size_t capacity;
        uint8_t *to = splitter_reserve(s, &capacity);
        assert_non_null(to);
        size_t part = len < capacity ? len : capacity;
        memcpy(to, bytes, part);
        splitter_filled(s, part);
        take_all(s, transcript);
        bytes += part;
        len -= part;
    }
}

static inline void split(const struct splitter_options *options, const char *file, size_t len,
                         size_t first, size_t read_size, struct transcript *transcript)
{
    struct splitter s;
    *transcript = (struct transcript){.len = 0};
    splitter_init(&s, options);
    feed(&s, transcript, file, first);
    for (size_t at = first; at < len; at += read_size)
        feed(&s, transcript, file + at, len - at < read_size ? len - at : read_size);
    splitter_end(&s);
    take_all(&s, transcript);
    take_all(&s, transcript); /* reading past the end yields nothing more */
    splitter_fini(&s);
}

/* Checks the output for a file that is split in two at every offset, and that is fed byte by
 * byte. */
static inline void expect_with(const struct splitter_options *options, const char *file, size_t len,
                               const char *expected)
{
    static struct transcript transcript;
    for (size_t cut = 0; cut <= len; cut++) {
        split(options, file, len, cut, len + 1, &transcript);
        assert_string_equal(transcript.text, expected);
    }
    split(options, file, len, 0, 1, &transcript);
    assert_string_equal(transcript.text, expected);
}

static inline void expect(const struct format *format, const char *key, const char *file,
                          const char *expected)
{
    struct splitter_options options = {.format = format, .source = "f", .key_field = key};
    expect_with(&options, file, strlen(file), expected);
}

#endif
