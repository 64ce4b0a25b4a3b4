/* table.h: prints tables on stdout. */
#ifndef KHO_CLIENT_TOOLS_CLI_OUTPUT_TABLE_H
#define KHO_CLIENT_TOOLS_CLI_OUTPUT_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* An aligned table. A column whose title begins with '>' is right-aligned. A table wider than
 * PRINT_COLUMNS is printed in several parts, one below the other. Each part repeats the first
 * column if that is left-aligned, because it then names the row. */
enum { TABLE_COLUMNS_MAX = 16 };
enum table_mark { MARK_NONE, MARK_GOOD, MARK_BAD };
struct table_cell {
    char *text;
    enum table_mark mark;
};
struct table {
    const char *titles[TABLE_COLUMNS_MAX];
    size_t columns;
    struct table_cell *cells;
    size_t count;
    bool whole; /* never print it in parts, because its first column does not identify a row */
};
/* An empty table with these titles, which are borrowed. */
#define TABLE(...)                                                                                 \
    ((struct table){.titles = {__VA_ARGS__},                                                       \
                    .columns = sizeof(const char *[]){__VA_ARGS__} / sizeof(const char *)})
void table_fini(struct table *table);
/* Adds the next cell, row by row. The text is copied. */
void table_add(struct table *table, const char *text);
void table_add_marked(struct table *table, const char *text, enum table_mark mark);
void table_addf(struct table *table, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Adds `part` as a percentage of `total`, or "-" if `total` is 0. */
void table_add_percent(struct table *table, uint64_t part, uint64_t total);
void table_print(const struct table *table);

#endif
