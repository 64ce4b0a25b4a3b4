/* fuzz_s3_document.c: checks that the parser of S3's XML documents passes on only bounded UTF-8
 * text, refuses every DTD, and stops when its callback refuses. It also checks that any key which
 * XML can carry survives being written and parsed, and that any other gives a valid document. */
#include "tests/fuzz/lib/fuzz.h"

#include "client/tools/s3/protocol/document.h"
#include "client/tools/s3/protocol/xml.h"

static bool on_element(const char *item, const char *field, const char *text, void *arg)
{
    bool *refused = arg;
    KHO_ASSERT(!*refused && strlen(item) < 64 && (field == NULL || strlen(field) < 64));
    KHO_ASSERT(strlen(text) <= DOCUMENT_TEXT_MAX && xml_is_utf8(text, strlen(text)));
    *refused = strcmp(text, "refuse") == 0;
    return !*refused;
}

static bool on_key(const char *item, const char *field, const char *text, void *arg)
{
    const struct fuzz_input *key = arg;
    KHO_ASSERT(strcmp(item, "Key") == 0 && field == NULL);
    KHO_ASSERT(kho_bytes_equal(text, strlen(text), key->bytes, key->len));
    return true;
}

static bool on_any(const char *item, const char *field, const char *text, void *arg)
{
    (void)item, (void)field, (void)text, (void)arg;
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    bool refused = false;
    bool valid = document_parse((const char *)bytes, len, "Delete", on_element, &refused);
    KHO_ASSERT(!(valid && refused));
    KHO_ASSERT(!valid || len < 9 || memcmp(bytes, "<!DOCTYPE", 9) != 0);

    struct fuzz_input key = {bytes, len};
    struct xml xml;
    xml_begin(&xml, "Delete");
    xml_key(&xml, "Key", bytes, len, false);
    xml_end(&xml);
    if (!xml.is_altered)
        document_parse(xml.text, xml.len, "Delete", on_key, &key);
    else if (len <= DOCUMENT_TEXT_MAX / 3 && xml_is_utf8(bytes, len))
        KHO_ASSERT(document_parse(xml.text, xml.len, "Delete", on_any, NULL));
    free(xml.text);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "<?xml version='1.0'?><Delete xmlns='n'><Object><Key>a&amp;&#13;</Key></Object></Delete>",
        ("<s:Delete xmlns:s='n'>\n<s:Quiet>true</s:Quiet><Object><Key/><!-- "
         "-->x</Object></s:Delete>"),
        "<Delete><Object><Key><![CDATA[H\xc3\xa0]]></Key><ETag>refuse</ETag></Object><a/></Delete>",
        "<!DOCTYPE Delete [<!ENTITY a 'aa'><!ENTITY b '&a;&a;'>]><Delete><Key>&b;</Key></Delete>",
        "<Delete><a><b><c/></b></a></Delete>",
    };
    if (n >= KHO_COUNT_OF(seeds) || strlen(seeds[n]) > max)
        return 0;
    memcpy(to, seeds[n], strlen(seeds[n]));
    return strlen(seeds[n]);
}
