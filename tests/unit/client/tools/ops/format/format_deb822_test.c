/* format_deb822_test.c: tests the stanzas of Debian control files. */
#include "tests/unit/client/tools/ops/format/transcript.h"

/* Each deb822 stanza is one record, whose key is the value of one field. */
static void test_deb822(void **state)
{
    (void)state;
    expect(&format_deb822, NULL, "", "");
    expect(&format_deb822, NULL, "\n\n \t\n", "");
    expect(&format_deb822, NULL,
           "Package: a\nDescription: one\n two\n .\n three\n\nPackage: b\nVersion: 1\n",
           "a@1=Package: a\nDescription: one\n two\n .\n three|b@7=Package: b\nVersion: 1|");
    expect(&format_deb822, NULL, "\n\nVersion: 1\npackage:\tx y \n\n\n\nPackage:z",
           "x y@3=Version: 1\npackage:\tx y |z@8=Package:z|");
    expect(&format_deb822, NULL, "Package: a\r\nTag: x,\r\n y\r\n\r\nPackage: b\r\n",
           "a@1=Package: a\r\nTag: x,\r\n y|b@5=Package: b|");
    expect(&format_deb822, NULL, "V: 1\rPackage: a\r\rPackage: b\r",
           "a@1=V: 1\rPackage: a|b@4=Package: b|");
    expect(&format_deb822, "Version", "Package: a\nVersion: 1.2-3\n",
           "1.2-3@1=Package: a\nVersion: 1.2-3|");
    expect(&format_deb822, NULL, "\xEF\xBB\xBFPackage: a\n", "a@1=Package: a|");
}

/* An invalid stanza is reported, and the next stanza is still read. */
static void test_deb822_refusals(void **state)
{
    (void)state;
    expect(&format_deb822, NULL, "Version: 1\n\nPackage: b\n",
           "!f:1: the stanza that begins here has no field Package; name the key field with --key|"
           "b@3=Package: b|");
    expect(&format_deb822, NULL, "Package: a\nnonsense\n\nPackage: b\n",
           "!f:2: the line is neither a field (\"Name: text\") nor a continuation (a space, then "
           "text); check --format|b@4=Package: b|");
    expect(&format_deb822, NULL, "Package: a\nPackage: b\n",
           "!f:2: the field Package appears twice in this stanza; separate stanzas with an empty "
           "line|");
    expect(&format_deb822, NULL, "Package:\n a\n\nPackage: b\n",
           "!f:1: the record's key is empty; choose another field with --key|b@4=Package: b|");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_deb822),
        cmocka_unit_test(test_deb822_refusals),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
