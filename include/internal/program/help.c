/* help.c: see help.h. Help texts contain no line breaks within a paragraph. They are wrapped here,
 * at PRINT_COLUMNS. Examples and single words are not broken. */
#include <internal/program/help.h>

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

enum { OPTION_COLUMN = 24, TERM_COLUMN = 16, NAME_LEN_MAX = 40 };

void print_wrapped(FILE *file, size_t column, size_t indent, const char *format, ...)
{
    char *text;
    va_list list;
    va_start(list, format);
    int len = vasprintf(&text, format, list);
    va_end(list);
    if (len < 0)
        abort();

    for (char *rest = text; rest != NULL;) {
        /* A quoted kho command stays on one line, so that it can be copied. */
        const char *word = rest;
        if (strncmp(word, "'kho ", strlen("'kho ")) == 0)
            rest = strchrnul(rest + 1, '\'');
        strsep(&rest, " ");

        size_t width = 0;
        for (const char *at = word; *at != '\0'; at++)
            width += ((uint8_t)*at & 0xC0) != 0x80; /* counts UTF-8 characters */

        if (word != text && column + 1 + width > PRINT_COLUMNS) {
            fprintf(file, "\n%*s", (int)indent, "");
            column = indent;
        } else if (word != text) {
            fputc(' ', file);
            column++;
        }
        fputs(word, file);
        column += width;
    }

    fputc('\n', file);
    free(text);
}

void help_print_entry(FILE *file, const char *term, const char *text, size_t column)
{
    size_t used = 2 + strlen(term);
    fprintf(file, "  %s", term);
    if (used + 2 > column) {
        fputc('\n', file);
        used = 0;
    }
    fprintf(file, "%*s", (int)(column - used), "");
    print_wrapped(file, column, column, "%s", text);
}

void help_print_text(const char *text)
{
    char *copy = strdupa(text);
    for (char *rest = copy, *line; (line = strsep(&rest, "\n")) != NULL;) {
        const char *first = strsep(&line, "\t");
        if (line != NULL)
            help_print_entry(stdout, first, line, TERM_COLUMN);
        else
            print_wrapped(stdout, 0, 0, "%s", first);
    }
}

void help_print_option(const struct option_spec *spec)
{
    char term[64];
    snprintf(term, sizeof term, "--%s%s%s", spec->name, spec->value != NULL ? " " : "",
             spec->value != NULL ? spec->value : "");
    help_print_entry(stdout, term, spec->help, OPTION_COLUMN);
}

void help_print_options(const char *title, const struct option_spec *specs)
{
    printf("\n%s:\n", title);
    for (; specs->name != NULL; specs++)
        help_print_option(specs);
}

void help_print_command(const struct program *program, const struct command *command)
{
    printf("Usage: %s %s%s%s\n\n", program->name, command->words,
           *command->arguments != '\0' ? " " : "", command->arguments);
    help_print_text(command->summary);

    if (command->details != NULL) {
        putchar('\n');
        help_print_text(command->details);
    }

    if (command->options != NULL && command->options->name != NULL)
        help_print_options("Options", command->options);

    if (command->examples != NULL)
        printf("\nExamples:\n");
    for (const char *line = command->examples; line != NULL && *line != '\0';) {
        int len = (int)strcspn(line, "\n");
        printf("  %.*s\n", len, line);
        line += len + (line[len] == '\n');
    }
}

/* Returns the number of insertions, deletions, substitutions and swaps of adjacent characters that
 * turn `a` into `b`. Both have at most NAME_LEN_MAX characters. */
static size_t edit_distance(const char *a, size_t a_len, const char *b, size_t b_len)
{
    /* cost[i][k] is the distance between the first i characters of a and the first k of b. */
    size_t cost[NAME_LEN_MAX + 1][NAME_LEN_MAX + 1];
    for (size_t i = 0; i <= a_len; i++) {
        for (size_t k = 0; k <= b_len; k++) {
            size_t best = i + k;
            if (i > 0 && k > 0) {
                best = kho_min(cost[i - 1][k], cost[i][k - 1]) + 1;
                best = kho_min(best, cost[i - 1][k - 1] + (a[i - 1] != b[k - 1]));
            }
            if (i > 1 && k > 1 && a[i - 1] == b[k - 2] && a[i - 2] == b[k - 1])
                best = kho_min(best, cost[i - 2][k - 2] + 1);
            cost[i][k] = best;
        }
    }
    return cost[a_len][b_len];
}

void suggestion_consider(struct suggestion *suggestion, const char *spelling, const char *name)
{
    const char *typed = suggestion->typed;
    size_t typed_len = strlen(typed), len = strlen(spelling);
    if (typed_len > NAME_LEN_MAX || len > NAME_LEN_MAX)
        return;

    size_t distance = edit_distance(typed, typed_len, spelling, len);
    /* If one word is a prefix of the other, they are close whatever their edit distance. Examples
     * are "coll" for "collection" and "delete" for "del". */
    size_t common = kho_min(typed_len, len);
    bool is_close = distance <= (typed_len <= 4 ? 1u : 2u) ||
                    (common >= 3 && strncmp(typed, spelling, common) == 0);

    if (is_close && (suggestion->best == NULL || distance < suggestion->distance)) {
        suggestion->best = name;
        suggestion->distance = distance;
    }
}
