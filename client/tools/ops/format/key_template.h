/* key_template.h: the argument of --key, which says how a record's fields make its key.
 *
 * It is either the name of one field, or a template such as "{citizen}/tax/{year}", in which each
 * name in braces stands for the text of that field. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_KEY_TEMPLATE_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_KEY_TEMPLATE_H

#include <stdbool.h>
#include <stddef.h>

enum { KEY_FIELDS_MAX = 8, KEY_TEMPLATE_SIZE = 1024 };

/* The struct must not move, because it points into itself. */
struct key_template {
    size_t count;
    const char *fields[KEY_FIELDS_MAX];
    const char *literals[KEY_FIELDS_MAX + 1]; /* the text before each field, and after the last */
    char text[KEY_TEMPLATE_SIZE];
};

/* Parses `text`, which is borrowed. NULL is allowed, and gives one field whose name is NULL.
 * Returns false if a template is too long, has too many or adjacent fields, or has empty or
 * unpaired braces. */
bool key_template_parse(struct key_template *key, const char *text);
/* Writes the template with other names for its fields. Returns false if the text does not fit. */
bool key_template_format(const struct key_template *key, const char *const *fields,
                         char ret_text[KEY_TEMPLATE_SIZE]);
/* Does the same with the numbers of the fields' columns. `columns` counts from 0, and the text from
 * 1. */
bool key_template_by_columns(const struct key_template *key, const size_t *columns,
                             char ret_text[KEY_TEMPLATE_SIZE]);

#endif
