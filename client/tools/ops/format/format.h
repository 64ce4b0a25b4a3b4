/* format.h: the record formats of import and export. A splitter is a streaming parser that divides
 * bytes into records. It does no I/O, and its memory is bounded by the longest record. A record's
 * value is its raw bytes. Its key comes from its fields, from the file name and line number,
 * or from a prefix, which is a header that the "records" format writes before each value.
 *
 * The caller feeds chunks of any size, and calls splitter_next() after each until it returns 0. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/kho.h>
#include <kho/limits.h>

#include "client/tools/ops/format/csv_shape.h"
#include "client/tools/ops/format/format_json_text.h"
#include "client/tools/ops/format/key_template.h"

#define FORMAT_BOM "\xEF\xBB\xBF" /* the byte order mark of UTF-8 */

enum {
    FORMAT_PREFIX_MAX = KHO_KEY_MAX + 112,
    FORMAT_MESSAGE_MAX = 900,
    FORMAT_TERMINATORS_MAX = 8, /* after a value: "\r\n", plus an empty line for deb822 */
    FORMAT_CHUNK = 256 << 10    /* minimum space that splitter_reserve() returns */
};

struct splitter;

struct format_record {
    const uint8_t *key; /* key and value are borrowed until the next call on the splitter */
    size_t key_len;
    const uint8_t *value;
    size_t value_len;
    uint32_t expires_s; /* as in struct kho_item; only the "records" format has it */
    /* The version of the key's latest erasure, if the exporting cluster knew that, and the record
     * is newer (R14.19). Otherwise it is zero. Only the "records" format has it. */
    struct kho_version after_erasure;
    /* When the value was first written (base/aged_version.h), in seconds since 1970, or 0. Only the
     * "records" format has it. */
    uint32_t born_s;
    uint64_t line; /* the line on which the record starts */
};

/* The constants and callbacks that define one format. */
struct format {
    const char *name;
    const char *suffixes;         /* the ends of its files' names, separated by spaces */
    const char *default_key;      /* name of the default key field, or NULL */
    const char *separator;        /* what an export writes after each value */
    const char *no_fields_reason; /* why the format rejects --key; NULL if it accepts --key */
    /* Writes the prefix that an export puts before a value, and returns its length. NULL if the
     * format has no prefix. */
    size_t (*write_prefix)(const struct format_record *record, uint8_t to[FORMAT_PREFIX_MAX]);
    /* Text before the record count in an export's last line; NULL if there is no such line. */
    const char *trailer_prefix;
    /* Inspects the start of the file before the first scan; may be NULL. Returns 1 when it is done,
     * 0 if it needs more bytes, or -EINVAL with the reason in s->message. */
    int (*start)(struct splitter *s);
    /* Searches for the end of the record, starting at s->scan. If it returns true, [s->begin,
     * s->value_end) is the value including any prefix, and s->scan is the first byte after the
     * record. */
    bool (*scan)(struct splitter *s);
    /* Sets the key of a scanned record, and also its value if the format has a prefix. Returns 1, 0
     * if the bytes are not a record (such as a header), -EAGAIN to be called again with more
     * bytes after the record, or an error with the reason in s->message. */
    int (*key)(struct splitter *s, struct format_record *record);
};

extern const struct format format_deb822, format_json, format_jsonl, format_csv, format_tsv,
    format_lines, format_records;

/* Writes the first line of a file in the "records" format, which names the data set of the exported
 * collection. Returns its length. */
size_t format_records_first_line(uint64_t dataset, uint8_t to[FORMAT_PREFIX_MAX]);

/* Returns the format with this name, or NULL. */
const struct format *format_find(const char *name);
/* Guesses the format from a file's suffix or well-known name. Returns NULL if neither is known. */
const struct format *format_guess(const char *file);
#define FORMAT_NAMES "deb822, json, jsonl, csv, tsv, lines, records"

static inline bool format_is_csv(const struct format *format)
{
    return format == &format_csv || format == &format_tsv;
}

/* A JSON value that does not contain its key is exported in an *envelope*, an object with these two
 * members. The key is a string in the form of key_escape(). An import removes the envelope. */
#define JSON_ENVELOPE_KEY   "kho_key"
#define JSON_ENVELOPE_VALUE "kho_value"

static inline bool format_is_json(const struct format *format)
{
    return format == &format_json || format == &format_jsonl;
}

static inline bool format_is_line_end(uint8_t c)
{
    return c == '\n' || c == '\r';
}

struct splitter_options {
    const struct format *format;
    const char *source;     /* the file's name, for messages and the keys of lines; borrowed */
    const char *key_field;  /* see key_template.h; NULL: the format's default; borrowed */
    bool no_header;         /* csv: the first row is a record */
    bool force_header;      /* csv: there is a header, and any other row is a record */
    bool allow_multiline;   /* csv: a quoted field may have lines that are complete rows */
    bool literal;           /* keys are neither trimmed nor checked, and rows keep their marks */
    bool bare_marks;        /* csv: release 0.6.0 has exported the file (csv_row.h) */
    char name_delimiter;    /* csv: the delimiter that the file's name implies, or 0 */
    struct csv_dialect csv; /* what is known in advance; the header shows the rest */
    size_t value_max;       /* the size limit of a value; 0: 16 MiB */
    bool checks_export;     /* the input is one stored value, which must not be corrected */
};

/* Where the JSON scanner is in the file. */
enum json_position {
    JSON_AT_START,
    JSON_IN_SEQUENCE, /* the file is a sequence of records, such as JSON lines */
    JSON_ARRAY_OPENED,
    JSON_IN_ARRAY,
    JSON_ARRAY_CLOSED
};

struct splitter {
    struct splitter_options options;
    uint8_t *bytes;
    size_t capacity;
    size_t begin;     /* start of the current record */
    size_t scan;      /* where the format continues scanning */
    size_t seen;      /* [scan, seen) has been searched and holds no line end */
    size_t value_end; /* end of the value, as far as it has been scanned */
    size_t end;       /* number of buffered bytes */
    uint64_t line;    /* line number of bytes[begin], from 1 */
    bool started;     /* the format has inspected the start of the file */
    bool scanned_cr;  /* the last line ended with CR, so an LF that follows belongs to it */
    /* The last byte counted for `line` was a CR, so a following LF is not counted. */
    bool counted_cr;
    bool ended;       /* splitter_end() was called: no more bytes will arrive */
    bool refused;     /* the rest of the file is unreadable, so no more records are returned */
    bool waits;       /* the record is scanned, but the format needs the bytes after it */
    bool has_bom;     /* the file has a byte order mark */
    unsigned mode;    /* json: state of the scan */
    bool header_done; /* csv: the first row was read; records: the last line was read */
    size_t records;   /* json, records: the number of records read */
    uint64_t dataset; /* records: that of the first line, or 0 */
    size_t columns[KEY_FIELDS_MAX]; /* csv: the column of each field of the key */
    struct csv_dialect csv;
    struct csv_scan csv_scan;
    bool after_backslash; /* csv: the previous row has ended with a backslash */
    uint8_t *header;      /* csv: a copy of the header row, owned by the splitter; NULL: none */
    size_t header_len;
    const char *key_name; /* csv: the name of the key's first column, in the next member */
    uint8_t key_name_buffer[KHO_KEY_MAX + 1];
    uint64_t title_lines;       /* csv: how many lines above the header were skipped */
    uint64_t repeated_headers;  /* csv: how many rows equal the header and were skipped */
    uint64_t empty_rows;        /* csv: how many rows have only delimiters and were skipped */
    struct csv_shape first_row; /* csv: the first record below a header */
    unsigned words;       /* csv: how many keys in a row have been no codes, unlike the first */
    bool needs_multiline; /* csv: an import would take the exported row for joined rows */
    size_t keyless_len;   /* deb822: the length of the last stanza if it only lacks a key field */
    size_t json_tried;    /* the length at which the record was found to be incomplete, or 0 */
    enum json_position json_position;
    struct json_member json_members[2 + KEY_FIELDS_MAX]; /* those of an envelope, then the key's */
    bool valid_utf8; /* the caller feeds only UTF-8 that it has checked */
    struct key_template key_template;
    uint8_t key[KHO_KEY_MAX + 1]; /* a decoded key or field */
    uint8_t composed_key[KHO_KEY_MAX];
    char message[FORMAT_MESSAGE_MAX];
};

/* Initialises a splitter, which borrows the strings of `options` until splitter_fini().
 * key_template_parse() must accept its `key_field`. */
void splitter_init(struct splitter *s, const struct splitter_options *options);
void splitter_fini(struct splitter *s);

/* Returns space for at least FORMAT_CHUNK more bytes, or NULL if there is no memory. Call it only
 * after splitter_next() has returned 0. */
uint8_t *splitter_reserve(struct splitter *s, size_t *ret_space);
/* Adds the `len` bytes that the caller has written to the reserved space. */
void splitter_filled(struct splitter *s, size_t len);
/* Copies bytes into the buffer instead. Returns false if there is no memory. */
bool splitter_feed(struct splitter *s, const void *bytes, size_t len);
/* Marks the end of the file. */
void splitter_end(struct splitter *s);

/* Parses the next record. After an error, s->message gives the file, line, cause and any known
 * remedy. Returns:
 * - 1 for a record.
 * - 0 if more bytes are needed or, after splitter_end(), if no record is left.
 * - KHO_EMALFORMED or KHO_EKEYSIZE if a bad record was skipped. The next call continues after it.
 * - KHO_EVALUESIZE if a record is too long. No records follow.
 * - -EINVAL if the rest of the file cannot be read, for example because the header lacks the key's
 *   column or a .kho file is corrupt. No records follow. */
int splitter_next(struct splitter *s, struct format_record *ret_record);

/* Returns true if the splitter has read an end marker: the closing bracket of a JSON array, or the
 * last line of the "records" format. Such a file is valid even if it has no records. */
bool splitter_saw_end_marker(const struct splitter *s);

/* Returns the end of `text` if [at, end) begins with it, and otherwise `at`. */
static inline const uint8_t *format_skip_text(const uint8_t *at, const uint8_t *end,
                                              const char *text)
{
    const uint8_t *next = at;
    for (; *text != '\0'; text++, next++)
        if (next == end || *next != (uint8_t)*text)
            return at;
    return next;
}

/* Stores the end of the bytes after the scanned record that a format may inspect, which are at most
 * 64 KiB. Returns false if more of them can arrive. */
bool splitter_ahead(const struct splitter *s, const uint8_t **ret_end);
/* Returns the length of the longest prefix that is valid UTF-8 and has no NUL. */
size_t detect_utf8_prefix(const uint8_t *bytes, size_t len);
/* Returns the first CR or LF in [from, to), or `to` if there is none. */
const uint8_t *format_find_line_end(const uint8_t *from, const uint8_t *to);
/* A helper for the formats' callbacks. Advances s->scan over the next complete line, which is
 * [*ret_begin, *ret_end) without its terminator. Returns false if more bytes are needed. */
bool splitter_line(struct splitter *s, size_t *ret_begin, size_t *ret_end);
/* Discards the byte order marks at s->begin. Returns false if more bytes are needed. */
bool splitter_skip_bom(struct splitter *s);
/* Discards the bytes [begin, to). */
void splitter_skip(struct splitter *s, size_t to);
/* Writes "file:line: " and the formatted message into s->message and returns `code`. */
int splitter_fail(struct splitter *s, uint64_t line, int code, const char *message_format, ...)
    __attribute__((format(printf, 4, 5)));
/* Checks the length of a key and stores the key in `record`. */
int splitter_set_key(struct splitter *s, struct format_record *record, const uint8_t *key,
                     size_t len);
/* Adds the text of field `index` of s->key_template to the record's key. Call it for each field in
 * order. It trims and checks the text (key_field.h). Returns 1, or an error with the reason in
 * s->message. */
int splitter_add_key_field(struct splitter *s, struct format_record *record, size_t index,
                           const uint8_t *text, size_t len);

/* format_fit() checks that an import would read an exported record back as one identical record. It
 * resets `s`, so do not pass a splitter that is in use. */
enum format_fit {
    FORMAT_FITS,
    FORMAT_OTHER_KEY, /* the value is preserved, but an import would derive a different key */
    FORMAT_INVALID    /* the value is not preserved; s->message gives the reason, if known */
};
enum format_fit format_fit(struct splitter *s, const struct format_record *record);

#endif
