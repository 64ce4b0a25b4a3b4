/* format.h: the record formats of import and export, as stream parsers over bytes: no file, no
 * output, memory bounded by the longest record. A record's value is its raw bytes; its key comes
 * from a field of it, from file and line, or stands before it.
 *
 * A splitter is fed in pieces of any size:
 *
 *     for (;;) {
 *         while ((rc = splitter_next(s, &record)) != 0)    a record (1), or a bad one (negative)
 *             …
 *         if (at the end)
 *             break;
 *         uint8_t *to = splitter_room(s, &room);
 *         splitter_filled(s, read(fd, to, room));          at the end of the file: splitter_end()
 *     } */
#ifndef KHO_CLI_FORMAT_H
#define KHO_CLI_FORMAT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    FORMAT_KEY_MAX = 1024,
    FORMAT_VALUE_MAX = 16 << 20,
    FORMAT_LEAD_MAX = FORMAT_KEY_MAX + 64,
    FORMAT_MESSAGE_MAX = 400,
    FORMAT_PIECE = 256 << 10 /* what splitter_room offers at least */
};

struct splitter;

struct format_record {
    const uint8_t *key; /* lent until the next call on the splitter, as is the value */
    size_t key_len;
    const uint8_t *value;
    size_t value_len;
    uint64_t line; /* its first */
};

/* One format: constants, and the two questions that it answers. */
struct format {
    const char *name;
    const char *suffixes;    /* of file names: " .csv .tsv " */
    const char *default_key; /* NULL: none, or not a matter of names */
    const char *separator;   /* what an export writes behind each value */
    const char *no_fields;   /* why there is none to choose with --key; NULL: there are some */
    /* Writes what an export puts before a value, and returns its length; NULL: nothing. */
    size_t (*lead)(const struct format_record *record, uint8_t to[FORMAT_LEAD_MAX]);
    const char *last; /* what an export's last line has before the number of records; NULL: none */
    /* Inspects the start of the file before the first scan; may be NULL. Returns 1 when it is done,
     * 0 if it needs more bytes, or -EINVAL with the reason in s->message. */
    int (*start)(struct splitter *s);
    /* Looks for the end of the record from s->scan on. True: [s->begin, s->value_end) is its value
     * and s->scan the first byte behind it; with a lead, that is part of the range. */
    bool (*scan)(struct splitter *s);
    /* Sets key and key_len of a record whose value is known, with a lead its value, too. 1; 0: no
     * record after all (a header); negative: s->message says why. */
    int (*key)(struct splitter *s, struct format_record *record);
};

extern const struct format format_deb822;
extern const struct format format_json;
extern const struct format format_jsonl;
extern const struct format format_csv;
extern const struct format format_tsv;
extern const struct format format_lines;
extern const struct format format_records;

/* By name; NULL: none has it. */
const struct format *format_find(const char *name);
/* By the suffix of a file's name, or by the names that such files bear; NULL: can't tell. */
const struct format *format_guess(const char *file);
/* "deb822, json, jsonl, csv, tsv, lines, records" */
const char *format_names(void);

static inline bool format_is_csv(const struct format *format)
{
    return format == &format_csv || format == &format_tsv;
}

static inline bool format_is_json(const struct format *format)
{
    return format == &format_json || format == &format_jsonl;
}

static inline bool format_is_line_end(uint8_t c)
{
    return c == '\n' || c == '\r';
}

/* The delimiter of a file with a single column. It cannot occur between the fields of a row. */
enum { CSV_NO_DELIMITER = '\n' };

/* How the rows of a CSV or TSV file are written. */
struct csv_dialect {
    uint8_t delimiter; /* 0: not known yet */
    bool no_quotes;    /* a quote is an ordinary character */
    bool allow_ragged; /* rows may have more columns than the first */
    bool sep_line;     /* the file starts with Excel's "sep=" line */
    bool trim_key;     /* spaces around a key are padding, as they are around its column's name */
    size_t columns;    /* the number of columns per row; 0: the first row decides */
};

/* Parses the argument of --delimiter: an ASCII character, "tab", "\t" or "none". Returns the
 * delimiter, or 0 if the argument is invalid. */
uint8_t csv_delimiter_parse(const char *text);
/* Returns a delimiter as --delimiter accepts it. The result may point into `buffer`. */
const char *csv_delimiter_name(uint8_t delimiter, char buffer[2]);

struct splitter_options {
    const struct format *format;
    const char *source;     /* the file's name, for messages and the keys of lines; borrowed */
    const char *key_field;  /* NULL: the format's default; borrowed */
    bool no_header;         /* csv: the first row is a record */
    bool force_header;      /* csv: the first row is the header, even if it looks like a record */
    struct csv_dialect csv; /* what is known in advance; the rest is detected */
    size_t value_max;       /* 0: 16 MiB */
};

enum splitter_stage {
    SPLITTER_BYTE_ORDER_MARK,
    SPLITTER_CONTENT,
    SPLITTER_START,
    SPLITTER_RECORDS
};

/* The state of the JSON scanner within one record. */
struct json_scan {
    size_t depth;        /* of open brackets */
    uint8_t last;        /* the last byte that was not white space */
    bool line_start;     /* the next byte is the first of its line */
    bool multiline;      /* the record contains a line end */
    bool unclosed_array; /* the file has ended inside the top-level array */
    size_t restarts;     /* how many of its later lines start with '{' */
    size_t restart;      /* the offset of the last such line in the record */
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
    size_t begin;     /* of the record under way */
    size_t scan;      /* the format goes on here */
    size_t seen;      /* no newline in [scan, seen) */
    size_t value_end; /* as far as the format knows */
    size_t end;       /* bytes held */
    uint64_t line;    /* of bytes[begin], from 1 */
    enum splitter_stage stage;
    bool scanned_cr; /* the last line ended with CR, so an LF that follows belongs to it */
    bool counted_cr; /* the same, for the bytes that `line` has counted */
    bool ended;
    bool refused;         /* nothing more of the file can be read: no record comes any more */
    bool in_record;       /* something of the record under way was seen */
    bool overlong;        /* its first part was dropped */
    bool midline;         /* bytes[scan] isn't the first of its line, for the same reason */
    uint64_t record_line; /* where it began, if overlong */
    uint64_t short_rows;  /* csv: how many rows have omitted their last columns */
    unsigned mode;        /* csv, json: state of the scan */
    bool header_done;     /* csv; records: the last line was read */
    size_t column;        /* csv: of the key; records: how many were read */
    struct csv_dialect csv;
    uint8_t *header; /* csv: a copy of the header row, owned by the splitter; NULL: none */
    size_t header_len;
    uint64_t unverified_header_line; /* csv: not 0 until the header is compared with a record */
    uint64_t repeated_headers;       /* csv: how many rows equal the header and were skipped */
    uint64_t joined_rows;            /* csv: how many rows look like several, joined by quotes */
    uint64_t first_joined_line;
    struct json_scan json;
    enum json_position json_position;
    uint8_t key[FORMAT_KEY_MAX + 1];
    char message[FORMAT_MESSAGE_MAX];
};

/* Borrows the strings of `options` until splitter_fini. */
void splitter_init(struct splitter *s, const struct splitter_options *options);
void splitter_fini(struct splitter *s);
/* As fresh, keeping the memory. */
void splitter_reset(struct splitter *s);

/* Room for more bytes, FORMAT_PIECE at least; NULL: no memory. Only after splitter_next said 0. */
uint8_t *splitter_room(struct splitter *s, size_t *ret_room);
void splitter_filled(struct splitter *s, size_t len);
void splitter_end(struct splitter *s);

/* 1: a record; 0: more bytes are needed, or after splitter_end() there is none left;
 * KHO_EMALFORMED, KHO_EKEYSIZE, KHO_EVALUESIZE: this one is skipped for the cause in s->message
 * (file, line, cause, remedy), the next call goes on behind it; -ENOMEM: so is this one, which may
 * be a good one. -EINVAL: nothing more of the file can be read, e.g. the header lacks the key's
 * column, or a whole record is damaged; from then on there is no record. */
int splitter_next(struct splitter *s, struct format_record *ret_record);

/* Returns true if the file has stated where its records end, as a closed JSON array does. Such a
 * file is valid even if it has no records. */
bool splitter_saw_end_marker(const struct splitter *s);

/* Returns the first CR or LF in [from, to), or `to` if there is none. */
const uint8_t *format_find_line_end(const uint8_t *from, const uint8_t *to);
/* For formats: finds the first line that is not blank, without its indentation and cut to a few
 * thousand bytes. Returns false if more bytes are needed. */
bool splitter_first_line(const struct splitter *s, const uint8_t **ret_line, size_t *ret_len);
/* For formats: the next whole line [s->scan, *ret_end), its terminator left out, *ret_next behind
 * that; false: it isn't there yet. */
bool splitter_line(struct splitter *s, size_t *ret_end, size_t *ret_next);
/* Drops [begin, to) as no part of any record. */
void splitter_skip(struct splitter *s, size_t to);
/* Whether there is nothing but spaces, tabs and carriage returns. */
bool format_is_blank(const uint8_t *from, const uint8_t *to);
/* Writes "file:line: " and the sentence into s->message and returns `code`. */
int splitter_fail(struct splitter *s, uint64_t line, int code, const char *sentence, ...)
    __attribute__((format(printf, 4, 5)));
/* Checks the length of a key and sets it. */
int splitter_set_key(struct splitter *s, struct format_record *record, const uint8_t *key,
                     size_t len);

/* Whether a value, written between the format's lead and separator, is read back as one record that
 * equals it. `s` is a splitter for such questions alone. */
enum format_fit {
    FORMAT_FITS,
    FORMAT_OTHER_KEY, /* it does, but an import finds another key in it */
    FORMAT_UNFIT      /* s->message says why, where that is known */
};
enum format_fit format_fit(struct splitter *s, const struct format_record *record);

#endif
