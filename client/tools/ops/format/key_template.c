/* key_template.c: see key_template.h. A copy of the template is cut into strings at its braces. */
#include "client/tools/ops/format/key_template.h"

#include <stdio.h>
#include <string.h>

bool key_template_parse(struct key_template *key, const char *text)
{
    /* A text without an opening brace is the name of a single field. */
    key->count = 1;
    key->fields[0] = text;
    key->literals[0] = key->literals[1] = "";
    if (text == NULL || strchr(text, '{') == NULL)
        return true;

    if (snprintf(key->text, sizeof key->text, "%s", text) >= (int)sizeof key->text)
        return false;
    key->count = 0;
    key->literals[0] = key->text;

    /* Split the copy in place. Its braces become the terminators of the literals and the fields. */
    for (char *open = strpbrk(key->text, "{}"), *close; open != NULL;
         open = strpbrk(close + 1, "{}")) {
        close = strpbrk(open + 1, "{}");
        if (*open != '{' || close == NULL || *close != '}' || close == open + 1 ||
            key->count == KEY_FIELDS_MAX)
            return false;
        if (close[1] == '{')
            return false; /* "{a}{b}" would give 1 and 23 the same key as 12 and 3 */

        *open = *close = '\0';
        key->fields[key->count++] = open + 1;
        key->literals[key->count] = close + 1;
    }
    return true;
}

bool key_template_format(const struct key_template *key, const char *const *fields,
                         char ret_text[KEY_TEMPLATE_SIZE])
{
    size_t len = 0;
    if (key->count == 1 && *key->literals[0] == '\0' && *key->literals[1] == '\0')
        return snprintf(ret_text, KEY_TEMPLATE_SIZE, "%s", fields[0]) < KEY_TEMPLATE_SIZE;
    for (size_t i = 0; i < key->count && len < KEY_TEMPLATE_SIZE; i++)
        len += (size_t)snprintf(ret_text + len, KEY_TEMPLATE_SIZE - len, "%s{%s}%s",
                                i == 0 ? key->literals[0] : "", fields[i], key->literals[i + 1]);
    return len < KEY_TEMPLATE_SIZE;
}

bool key_template_by_columns(const struct key_template *key, const size_t *columns,
                             char ret_text[KEY_TEMPLATE_SIZE])
{
    char numbers[KEY_FIELDS_MAX][24] = {""};
    const char *fields[KEY_FIELDS_MAX];
    for (size_t i = 0; i < KEY_FIELDS_MAX; i++) {
        snprintf(numbers[i], sizeof numbers[i], "%zu", i < key->count ? columns[i] + 1 : 0);
        fields[i] = numbers[i];
    }
    return key_template_format(key, fields, ret_text);
}
