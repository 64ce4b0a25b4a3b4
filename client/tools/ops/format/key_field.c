/* key_field.c: see key_field.h. */
#include "client/tools/ops/format/key_field.h"

#include <arpa/inet.h>
#include <stdbool.h>
#include <string.h>

#include <internal/base/base.h>
#include <kho/limits.h>

#define DIGITS "0123456789"

/* Text that is pasted from a document or a web page can bring any of these along. They are the
 * spaces of Unicode's category Zs outside ASCII, and then common invisible characters. */
static const char spaces[] = "\u00A0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008"
                             "\u2009\u200A\u202F\u205F\u3000\u200B\u200C\u200D\u2060\uFEFF\u200E"
                             "\u200F\u202A\u202C\u202B\u202C\u202D\u202C\u202E\u202C"
                             "\u00AD\u061C\u180E\u3164\uFE0F";

size_t key_field_space_len(const uint8_t *text, size_t len)
{
    if (len == 0 || *text < 0xC0)
        return len > 0 && (*text == ' ' || (*text >= '\t' && *text <= '\r'));
    size_t size = *text < 0xE0 ? 2 : 3;
    return size <= len && memmem(spaces, sizeof spaces - 1, text, size) != NULL ? size : 0;
}

const uint8_t *key_field_trim(const uint8_t *text, size_t *len)
{
    if (*len > 0 && *text > ' ' && *text < 0x80 && text[*len - 1] > ' ' && text[*len - 1] < 0x80)
        return text;

    for (size_t size; (size = key_field_space_len(text, *len)) > 0; *len -= size)
        text += size;

    while (*len > 0) {
        /* Find the first byte of the last character. */
        size_t size = 1;
        while (size < 3 && size < *len && (text[*len - size] & 0xC0) == 0x80)
            size++;
        if (key_field_space_len(text + *len - size, size) != size)
            break;
        *len -= size;
    }
    return text;
}

/* Returns true for a formula's error, a number that is too wide for its column, and SQL's NULL. */
static bool is_placeholder(const char *text)
{
    static const char *const known[] = {"#N/A",  "#REF!",  "#VALUE!", "#NAME?",
                                        "#NUM!", "#NULL!", "#DIV/0!", "\\N"};
    for (size_t i = 0; i < KHO_COUNT_OF(known); i++)
        if (strcmp(text, known[i]) == 0)
            return true;
    return strspn(text, "#") > 3 && text[strspn(text, "#")] == '\0';
}

/* Returns true for the forms in which a spreadsheet saves a long integer: 1.00109E+11,
 * 1090012345.00 and 1,090,012,345, also with a decimal comma. */
static bool is_formatted_number(const char *text)
{
    const size_t whole = strspn(text, DIGITS);
    const char *at = text + whole, point = *at;
    const bool has_point = point == '.' || point == ',';
    if (whole == 0)
        return false;

    const char *power = has_point ? at + 1 + strspn(at + 1, DIGITS) : at;
    if (whole == 1 && (*power == 'E' || *power == 'e') && (has_point || power[1] == '+')) {
        power += power[1] == '+' ? 2 : 1;
        return *power != '\0' && power[strspn(power, DIGITS)] == '\0';
    }
    if (whole > 6)
        return has_point && at[1] == '0' && at[1 + strspn(at + 1, "0")] == '\0';

    size_t groups = 0;
    for (; has_point && *at == point && strspn(at + 1, DIGITS) == 3; at += 4)
        groups++;
    return whole <= 3 && *text != '0' && groups > 1 && *at == '\0' &&
           inet_pton(AF_INET, text, &(struct in_addr){0}) != 1;
}

/* The combining accents are U+0300 to U+036F. */
static bool has_separate_accent(const uint8_t *text, size_t len)
{
    for (size_t i = 0; i + 1 < len; i++)
        if ((text[i] == 0xCC && text[i + 1] >= 0x80 && text[i + 1] < 0xC0) ||
            (text[i] == 0xCD && text[i + 1] >= 0x80 && text[i + 1] < 0xB0))
            return true;
    return false;
}

const char *key_field_problem(const uint8_t *text, size_t len)
{
    /* Each problem shows in a byte that most keys lack. */
    static const bool is_sign[256] = {['\''] = true, ['='] = true, ['.'] = true,  [','] = true,
                                      ['+'] = true,  ['#'] = true, ['\\'] = true, [0xCC] = true,
                                      [0xCD] = true, [0xE2] = true};
    size_t at = 0;
    while (at < len && !is_sign[text[at]])
        at++;
    if (at == len)
        return NULL;

    if (has_separate_accent(text, len))
        return "has an accent that is separate from its letter; convert the file to the Unicode "
               "form NFC";

    char key[KHO_KEY_MAX + 1];
    KHO_ASSERT(len < sizeof key);
    *(char *)mempcpy(key, text, len) = '\0';
    if (is_placeholder(key))
        return "is what a spreadsheet or a database writes instead of a value; correct the record";
    if (strpbrk(key, DIGITS) == NULL)
        return NULL;
    if (*key == '\'' || strncmp(key, "=\"", 2) == 0 || strncmp(key, "\u2018", 3) == 0 ||
        strncmp(key, "\u2019", 3) == 0)
        return "has the apostrophe or the formula with which a spreadsheet keeps leading zeros; "
               "remove that";
    if (is_formatted_number(key))
        return "is a number that a spreadsheet has rounded or formatted; get the original file, "
               "and format its column as text";
    return NULL;
}
