/* table.c: see table.h. */
#include "client/tools/cli/output/table.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <internal/program/help.h>

#include "client/tools/cli/output/terminal.h"
#include "client/tools/ops/base/memory.h"

void table_fini(struct table *table)
{
    for (size_t i = 0; i < table->count; i++)
        free(table->cells[i].text);
    free(table->cells);
}

void table_add_marked(struct table *table, const char *text, enum table_mark mark)
{
    *ARRAY_PUSH(table->cells, table->count) =
        (struct table_cell){.text = abort_if_null(strdup(text)), .mark = mark};
}

void table_add(struct table *table, const char *text)
{
    table_add_marked(table, text, MARK_NONE);
}

void table_addf(struct table *table, const char *format, ...)
{
    char text[512];
    va_list list;
    va_start(list, format);
    vsnprintf(text, sizeof text, format, list);
    va_end(list);
    table_add(table, text);
}

void table_add_percent(struct table *table, uint64_t part, uint64_t total)
{
    if (total == 0)
        table_add(table, "-");
    else
        table_addf(table, "%.0f %%", (double)part * 100 / (double)total);
}

/* Returns the number of characters in UTF-8 text. */
static size_t width_of(const char *text)
{
    size_t width = 0;
    for (; *text != '\0'; text++)
        width += ((uint8_t)*text & 0xC0) != 0x80;
    return width;
}

static void print_cell(const char *text, size_t width, bool right, bool last, const char *color)
{
    size_t text_width = width_of(text);
    int pad = text_width < width ? (int)(width - text_width) : 0;
    if (right)
        printf("%*s", pad, "");
    if (color != NULL)
        printf("\033[%sm%s\033[0m", color, text);
    else
        fputs(text, stdout);
    if (!last)
        printf("%*s", (right ? 0 : pad) + 2, "");
    else
        putchar('\n');
}

static void measure_columns(const struct table *table, size_t *width)
{
    for (size_t column = 0; column < table->columns; column++) {
        const char *title = table->titles[column];
        width[column] = width_of(title) - (title[0] == '>');
        for (size_t i = column; i < table->count; i += table->columns) {
            size_t text_width = width_of(table->cells[i].text);
            if (text_width > width[column])
                width[column] = text_width;
        }
    }
}

/* Prints the columns from `first` up to but excluding `end`. If `with_name` is set, column 0
 * precedes them. */
static void print_columns(const struct table *table, const size_t *width, bool with_name,
                          size_t first, size_t end)
{
    static const char *const colors[] = {[MARK_NONE] = NULL, [MARK_GOOD] = "32", [MARK_BAD] = "31"};
    bool color = print_colored(stdout);
    /* Row 0 holds the titles. */
    for (size_t row = 0; row * table->columns <= table->count; row++) {
        for (size_t column = with_name ? 0 : first; column < end;
             column = column < first ? first : column + 1) {
            bool right = table->titles[column][0] == '>';
            const char *text = table->titles[column] + right, *style = "2";
            if (row > 0) {
                const struct table_cell *cell = &table->cells[(row - 1) * table->columns + column];
                text = cell->text;
                style = colors[cell->mark];
            }
            print_cell(text, width[column], right, column + 1 == end, color ? style : NULL);
        }
    }
}

void table_print(const struct table *table)
{
    size_t width[TABLE_COLUMNS_MAX] = {0};
    measure_columns(table, width);
    bool with_name = table->titles[0][0] != '>' && table->columns > 1;
    for (size_t first = with_name, end; first < table->columns; first = end) {
        size_t used = (with_name ? width[0] + 2 : 0) + width[first];
        /* A part takes as many columns as fit on a line. A table of two columns is never split. */
        for (end = first + 1; end < table->columns && (table->whole || table->columns == 2 ||
                                                       used + 2 + width[end] <= PRINT_COLUMNS);
             end++)
            used += 2 + width[end];
        if (first > with_name)
            putchar('\n');
        print_columns(table, width, with_name, first, end);
    }
}
