/* setting.c: see setting.h. */
#include <internal/program/setting.h>

#include <stdio.h>
#include <string.h>

#include <internal/base/utf8.h>

#define BLANKS " \t"

bool setting_is_comment(const char *text)
{
    text += strspn(text, BLANKS);
    return *text == '\0' || *text == '#' || *text == ';';
}

char *setting_split(char *line, char *to, size_t size)
{
    /* To inih, an indentation would continue the previous value. */
    line += strspn(line, BLANKS);
    size_t len = setting_is_comment(line) ? 0 : strcspn(line, *line == '[' ? "]" : "=:");
    len += len > 0 && line[len] != '\0';

    /* A name that is cut loses its '=', so inih refuses it. Its buffer needs room for "\r\n". */
    snprintf(to, size, "%.*s\n", (int)(len + 4 < size ? len : size - 4), line);
    return line + len;
}

static bool is_blank(char c)
{
    return c == ' ' || c == '\t';
}

/* Returns true if a text starts with two plain words, which no list of addresses or entries does.
 */
static bool is_prose(const char *text)
{
    text += strspn(text, BLANKS);
    text += strcspn(text, BLANKS ":=,;.");
    return is_blank(*text) && text[strspn(text, BLANKS)] != '\0' && strpbrk(text, "=;") == NULL;
}

/* Cuts the comment off a value without quotes. Returns NULL or a problem. */
static const char *cut_comment(char *value, enum setting_kind kind)
{
    /* A single character is no comment, but for example a collection's separator. */
    if (*value == '\0' || value[1 + strspn(value + 1, BLANKS)] == '\0')
        return NULL;

    for (char *at = value; (at = strpbrk(at, kind == SETTING_COMMAND ? ";" : "#;")) != NULL; at++) {
        const bool before = at == value || is_blank(at[-1]);
        const bool after = at[1] == '\0' || is_blank(at[1]);

        /* One that ends a word is part of it if entries follow, as in "purpose=c# rights=read". */
        const bool has_entries = kind == SETTING_LIST && strchr(at, '=') != NULL;
        if (!before && (!after || has_entries || kind >= SETTING_TEXT))
            continue;

        if (kind == SETTING_COMMAND)
            return "' ;' may begin a comment or another command; move a comment to a line of its "
                   "own, or remove the space";
        if (kind == SETTING_TEXT || (kind != SETTING_PLAIN && before != after) ||
            (kind == SETTING_LIST && *at == ';' && !is_prose(at + 1)))
            return "'#' or ';' may begin a comment or belong to the value; move a comment to a "
                   "line of its own, put commas between the items of a list, or enclose the value "
                   "in quotes";
        *at = '\0';
        break;
    }
    return NULL;
}

const char *setting_value(char **value, enum setting_kind kind)
{
    char *text = *value + strspn(*value, BLANKS);
    char *quote = *text == '"' || *text == '\'' ? strchr(text + 1, *text) : NULL;
    if (kind != SETTING_COMMAND && quote != NULL && setting_is_comment(quote + 1)) {
        text++;
        *quote = '\0';
    } else {
        if (kind < SETTING_TEXT && strstr(text, "\u00A0") != NULL)
            return "the value has a no-break space, which looks like a space; type the line again";

        const char *problem = cut_comment(text, kind);
        if (problem != NULL)
            return problem;
        for (size_t len = strlen(text); len > 0 && is_blank(text[len - 1]); len--)
            text[len - 1] = '\0';
    }

    *value = text;
    const uint8_t *at = (const uint8_t *)text, *end = at + strlen(text);
    for (size_t len; at < end; at += len)
        if ((len = *at == '\t' ? 1 : utf8_length(at, end)) == 0)
            return "the value has a control character or bytes that are not UTF-8; remove them, or "
                   "save the file as UTF-8";
    return NULL;
}
