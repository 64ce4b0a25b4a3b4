/* field_name.c: see field_name.h. */
#include "client/tools/ops/format/field_name.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include <utf8proc.h>

#include "client/tools/ops/base/escape.h"

enum { FOLDED_MAX = 2 * KHO_KEY_MAX, SOFT_HYPHEN = 0xAD /* UTF8PROC_IGNORE removes it */ };

static int32_t ignore_cb(int32_t c, void *arg)
{
    (void)arg;
    bool is_space = (c >= '\t' && c <= '\r') || utf8proc_category(c) == UTF8PROC_CATEGORY_ZS;
    return is_space || c == '\'' ? SOFT_HYPHEN : c;
}

/* Returns the number of code points, or more than FOLDED_MAX for a long or invalid name. */
static size_t fold(const char *name, int32_t to[FOLDED_MAX])
{
    /* NOLINTNEXTLINE(clang-analyzer-optin.core.EnumCastOutOfRange): the options are flags */
    const utf8proc_option_t options = UTF8PROC_DECOMPOSE | UTF8PROC_CASEFOLD | UTF8PROC_IGNORE;
    return (size_t)utf8proc_decompose_custom((const uint8_t *)name, (ssize_t)strlen(name), to,
                                             FOLDED_MAX, options, ignore_cb, NULL);
}

bool field_names_equal(const char *a, const char *b)
{
    /* An import compares names for each record, and most differ in their first letter. */
    if (isalnum((uint8_t)*a) && isalnum((uint8_t)*b) && tolower(*a) != tolower(*b))
        return false;

    int32_t folded_a[FOLDED_MAX], folded_b[FOLDED_MAX];
    size_t len = fold(a, folded_a);
    if (len > FOLDED_MAX)
        return strcmp(a, b) == 0;
    return len == fold(b, folded_b) && memcmp(folded_a, folded_b, len * sizeof *folded_a) == 0;
}

void field_name_advise(char advice[FIELD_ADVICE_MAX], const char *name)
{
    const size_t len = strlen(advice), space = FIELD_ADVICE_MAX - sizeof ", ..." - len;
    const char *comma = len > 0 ? ", " : "";
    if (*name == '\0' || (len >= 3 && strcmp(advice + len - 3, "...") == 0))
        return;
    if ((size_t)snprintf(advice + len, space, "%s--key%c%s", comma, *name == '-' ? '=' : ' ',
                         shell_word(name).text) >= space)
        snprintf(advice + len, sizeof ", ...", "%s...", comma);
}
