/* csv_row.h: the syntax of a row of CSV (RFC 4180) with any delimiter, for imports and exports.
 *
 * A row ends with LF, CRLF or CR outside quotes. A field that starts with a quote ends with one.
 * Inside it, a doubled quote stands for a quote, and delimiters and line ends are text.
 *
 * A spreadsheet runs a field such as =A1 as a formula, unless an apostrophe precedes it. An export
 * adds that *mark*, and an import removes it. A formula that already has apostrophes gets one more,
 * so that the two steps cancel each other for every row. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_CSV_ROW_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_CSV_ROW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/limits.h>

#define CSV_DELIMITERS "\t,;|" /* those that need no option */

/* The delimiter of a file with a single column. It cannot occur between the fields of a row. */
enum { CSV_NO_DELIMITER = '\n' };

/* How the rows of a CSV or TSV file are written. */
struct csv_dialect {
    uint8_t delimiter; /* 0: not known yet */
    bool no_quotes;    /* a quote is an ordinary character */
    bool allow_ragged; /* rows may have other numbers of columns than the first */
    bool sep_line;     /* the file starts with Excel's "sep=" line */
    size_t columns;    /* the number of columns per row; 0: the first row decides */
};

/* Parses the argument of --delimiter: an ASCII character, "tab", "\t" or "none". Returns the
 * delimiter, or 0 if the argument is invalid. */
uint8_t csv_delimiter_parse(const char *text);
/* Returns a delimiter as --delimiter accepts it. The result may point into `buffer`. */
const char *csv_delimiter_name(uint8_t delimiter, char buffer[2]);

enum csv_mode {
    CSV_FIELD, /* at the first byte of a field */
    CSV_PLAIN,
    CSV_QUOTED,
    CSV_CLOSED /* after a quote in a quoted field: its end, or the first of a pair */
};

/* Returns the line end that ends a row, or `end`. *mode is an enum csv_mode, which starts as
 * CSV_FIELD, and lets another call continue. An unknown delimiter is any of CSV_DELIMITERS. */
const uint8_t *csv_find_row_end(const struct csv_dialect *dialect, const uint8_t *at,
                                const uint8_t *end, unsigned *mode);

/* Iterates over the fields of a row, whose bytes and dialect it borrows. */
struct csv_row {
    const struct csv_dialect *dialect;
    const uint8_t *next, *row_end; /* `next` is NULL after the last field */
    const uint8_t *begin, *end;    /* the current field as it is written */
    size_t count;                  /* the number of fields so far, with the current one */
    const char *problem;           /* what is wrong with the quotes so far, or NULL */
};

static inline struct csv_row csv_row(const struct csv_dialect *dialect, const uint8_t *bytes,
                                     size_t len)
{
    return (struct csv_row){.dialect = dialect, .next = bytes, .row_end = bytes + len};
}

/* Advances to the next field. Returns false if there is none. */
bool csv_row_next(struct csv_row *row);
/* Copies the current field without its quotes, and returns its length. The bytes that do not fit
 * are only counted. */
size_t csv_row_text(const struct csv_row *row, uint8_t to[KHO_KEY_MAX + 1]);
/* Returns the current field as a column's name, which is a string in `buffer`. It has no quotes,
 * padding or mark, and is cut if it is too long. */
const char *csv_row_name(const struct csv_row *row, uint8_t buffer[KHO_KEY_MAX + 1]);

/* Returns true if two names differ at most in their letter case. */
bool csv_names_equal(const char *a, const char *b);
/* Returns true if two rows have equal names in the same order. */
bool csv_rows_have_same_names(struct csv_row a, struct csv_row b);
/* Returns how many fields of a row have this name, and stores the index of the last one. If some
 * have its exact letter case, only those count. */
size_t csv_row_find(struct csv_row row, const char *name, size_t *ret_column);

/* Returns where the current field needs a mark, or NULL if it is no formula. Numbers and phone
 * numbers are none. */
const uint8_t *csv_row_formula(const struct csv_row *row);
/* Removes the marks of a row in place, and returns their number. They move to the row's end. */
size_t csv_unmark(const struct csv_dialect *dialect, uint8_t *bytes, size_t len);

#endif
