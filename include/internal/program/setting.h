/* setting.h: the value in a line "name = value" of a configuration file or a policy.
 *
 * inih parses the sections and the names. It would limit a value to 200 bytes, and cut it at " ;"
 * without a word, so it gets a line only up to its value.
 *
 * A comment may follow a value, after a space and '#' or ';'. Where that could as well be a part of
 * the value, the line is refused. Quotes around a value make all that is between them the value. */
#ifndef KHO_INTERNAL_PROGRAM_SETTING_H
#define KHO_INTERNAL_PROGRAM_SETTING_H

#include <stdbool.h>
#include <stddef.h>

enum setting_kind {
    SETTING_PLAIN,  /* never has '#' or ';', like a number */
    SETTING_NAME,   /* may have them, like a path, so a comment needs a space on both sides */
    SETTING_LIST,   /* ';' may stand for a comma, unless prose follows it */
    SETTING_TEXT,   /* free text, which a comment may follow only if it is quoted */
    SETTING_COMMAND /* a shell interprets its quotes and its '#' */
};

/* Returns true if a text is blank, or only a comment. */
bool setting_is_comment(const char *text);

/* Copies what inih is to parse of a line into `to`, which has `size` bytes. Returns the rest of the
 * line. */
char *setting_split(char *line, char *to, size_t size);

/* Reduces that rest to the value, in place. Returns NULL, or the cause and the remedy if the value
 * is unclear. */
const char *setting_value(char **value, enum setting_kind kind);

#endif
