/* csv_row.h: the syntax of a row of CSV (RFC 4180) with any delimiter, for imports and exports.
 *
 * A row ends with LF, CRLF or CR outside quotes. A field that starts with a quote ends with one.
 * Inside it, a doubled quote stands for a quote, and delimiters and line ends are text.
 *
 * A spreadsheet runs a field such as =A1 as a formula, unless an apostrophe precedes it. An export
 * adds a *mark*, and an import removes it. The mark is that apostrophe and an invisible word
 * joiner, which tells it from the text of other programs. Release 0.6.0 wrote a *bare* mark, which
 * is the apostrophe alone, and only at the start of a field. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_CSV_ROW_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_CSV_ROW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/limits.h>

#define CSV_DELIMITERS   "\t,;|" /* the usual ones, which a header shows without an option */
#define CSV_NO_DELIMITER "\n"    /* that of a single column; it cannot occur between fields */
#define CSV_MARK         "'\u2060"

enum { CSV_DELIMITER_SIZE = 9 };

/* How the rows of a CSV or TSV file are written. */
struct csv_dialect {
    char delimiter[CSV_DELIMITER_SIZE]; /* empty: not known yet */
    bool no_quotes;                     /* a quote is an ordinary character */
    bool backslashes;  /* as in MySQL, a backslash escapes the next byte, and CR alone is text */
    bool allow_ragged; /* rows may have other numbers of columns than the first */
    bool sep_line;     /* the file starts with Excel's "sep=" line */
    size_t columns;    /* the number of columns per row; 0: the first row decides */
};

/* The state of the search for a row's end. It starts as zeros. */
struct csv_scan {
    enum { CSV_FIELD, CSV_PLAIN, CSV_QUOTED, CSV_CLOSED /* or at the first of two quotes */ } mode;
    bool escaped;
    uint64_t recent; /* the last bytes, which may begin a delimiter */
};

/* Returns the line end that ends a row, or `end`, from where another call can continue. An unknown
 * delimiter is any of CSV_DELIMITERS. */
const uint8_t *csv_find_row_end(const struct csv_dialect *dialect, const uint8_t *at,
                                const uint8_t *end, struct csv_scan *scan);

/* Iterates over the fields of a row, whose bytes and dialect it borrows. */
struct csv_row {
    const struct csv_dialect *dialect;
    const uint8_t *next, *row_end; /* `next` is NULL after the last field */
    const uint8_t *begin, *end;    /* the current field as it is written */
    const uint8_t *text;           /* `begin`, or the byte after its opening quote */
    size_t count;                  /* the number of fields so far, with the current one */
    const char *problem;           /* what is wrong with the quotes so far, or NULL */
};

static inline struct csv_row csv_row(const struct csv_dialect *dialect, const uint8_t *bytes,
                                     size_t len)
{
    /* With backslashes, the search for the row's end passes the CR of a CRLF. */
    while (dialect->backslashes && len > 1 && bytes[len - 1] == '\r' && bytes[len - 2] != '\\')
        len--;
    return (struct csv_row){.dialect = dialect, .next = bytes, .row_end = bytes + len};
}

/* Advances to the next field. Returns false if there is none. */
bool csv_row_next(struct csv_row *row);
/* Copies the current field without its quotes and escapes, and returns its length. The bytes that
 * do not fit are only counted. */
size_t csv_row_text(const struct csv_row *row, uint8_t to[KHO_KEY_MAX + 1]);
/* Returns the current field as a column's name, which is a string of one line in `buffer`. It has
 * no quotes or padding, and is cut if it is too long. */
const char *csv_row_name(const struct csv_row *row, uint8_t buffer[KHO_KEY_MAX + 1]);

/* Returns in how many columns two rows have equal names (field_name.h). */
size_t csv_rows_count_same_names(struct csv_row a, struct csv_row b);
/* Returns how many fields of a row have this name, and stores the index of the last one. If some
 * have its exact bytes, only those count. */
size_t csv_row_find(struct csv_row row, const char *name, size_t *ret_column);

/* Returns true if a cell is a formula after any apostrophes. A number or a phone number is none. */
bool csv_is_formula(const uint8_t *at, const uint8_t *end);
/* Advances to the next field that may have a bare mark, and returns that mark, or NULL. */
const uint8_t *csv_row_next_bare_mark(struct csv_row *row);
/* Removes the marks of a row in place, or else its bare marks. Returns its new length. */
size_t csv_unmark(const struct csv_dialect *dialect, uint8_t *bytes, size_t len, bool bare);

#endif
