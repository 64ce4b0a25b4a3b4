/* xml.c: see xml.h. */
#include "client/tools/s3/protocol/xml.h"

#include <inttypes.h>
#include <time.h>

#include <internal/base/base.h>
#include <jansson.h>

#include "client/tools/ops/base/memory.h"

static void append(struct xml *xml, const void *bytes, size_t len)
{
    if (xml->len + len > xml->capacity) {
        xml->capacity = kho_max(1024, 2 * (xml->len + len));
        xml->text = abort_if_null(realloc(xml->text, xml->capacity));
    }
    memcpy(xml->text + xml->len, bytes, len);
    xml->len += len;
}

static void append_tag(struct xml *xml, const char *before, const char *name, const char *after)
{
    append(xml, before, strlen(before));
    append(xml, name, strlen(name));
    append(xml, after, strlen(after));
}

bool xml_is_utf8(const void *bytes, size_t len)
{
    json_t *text = json_stringn(bytes, len); /* it refuses any other bytes */
    json_decref(text);
    return text != NULL;
}

void xml_begin(struct xml *xml, const char *root)
{
    *xml = (struct xml){.open = {root}, .depth = 1};
    append_tag(xml, XML_DECLARATION "<", root,
               strcmp(root, "Error") == 0 ? ">"
                                          : " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
}

void xml_end(struct xml *xml)
{
    while (xml->depth > 0)
        xml_close(xml);
}

void xml_markup(struct xml *xml, const char *markup)
{
    append(xml, markup, strlen(markup));
}

void xml_open(struct xml *xml, const char *name)
{
    KHO_ASSERT(xml->depth < XML_DEPTH_MAX);
    xml->open[xml->depth++] = name;
    append_tag(xml, "<", name, ">");
}

void xml_close(struct xml *xml)
{
    KHO_ASSERT(xml->depth > 0);
    append_tag(xml, "</", xml->open[--xml->depth], ">");
}

static bool is_unreserved(uint8_t byte)
{
    return (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z') ||
           (byte >= '-' && byte <= '9') || byte == '_' || byte == '~';
}

/* Returns the length of the first character if XML 1.0 forbids it (section 2.2), and else 0. */
static size_t forbidden_len(const uint8_t *bytes, size_t len)
{
    if (bytes[0] < ' ')
        return bytes[0] != '\t' && bytes[0] != '\n' && bytes[0] != '\r';
    return len >= 3 && bytes[0] == 0xEF && bytes[1] == 0xBF && bytes[2] >= 0xBE ? 3 : 0;
}

void xml_key(struct xml *xml, const char *name, const void *key, size_t len, bool url_encoded)
{
    const uint8_t *bytes = key;
    xml_open(xml, name);
    for (size_t i = 0; i < len; i++) {
        uint8_t byte = bytes[i];
        size_t forbidden = forbidden_len(bytes + i, len - i);
        char escape[8];
        if (url_encoded && !is_unreserved(byte)) {
            append(xml, escape, (size_t)snprintf(escape, sizeof escape, "%%%02X", byte));
        } else if (forbidden > 0) {
            xml_markup(xml, "\xEF\xBF\xBD");
            xml->is_altered = true;
            i += forbidden - 1;
        } else if (byte < ' ') {
            append(xml, escape, (size_t)snprintf(escape, sizeof escape, "&#%u;", byte));
        } else if (byte == '<' || byte == '>' || byte == '&') {
            append_tag(xml, "&", byte == '<' ? "lt" : byte == '>' ? "gt" : "amp", ";");
        } else {
            append(xml, &byte, 1);
        }
    }
    xml_close(xml);
}

void xml_text(struct xml *xml, const char *name, const char *text)
{
    if (text != NULL)
        xml_key(xml, name, text, strlen(text), false);
}

void xml_number(struct xml *xml, const char *name, uint64_t number)
{
    char text[24];
    snprintf(text, sizeof text, "%" PRIu64, number);
    xml_text(xml, name, text);
}

void xml_bool(struct xml *xml, const char *name, bool value)
{
    xml_text(xml, name, value ? "true" : "false");
}

void xml_time(struct xml *xml, const char *name, uint64_t at_ms)
{
    time_t seconds = (time_t)(at_ms / 1000);
    struct tm fields = {0};
    char text[40];
    gmtime_r(&seconds, &fields);
    xml_key(xml, name, text, strftime(text, sizeof text, "%FT%T.000Z", &fields), false);
}

void xml_owner(struct xml *xml, const char *name)
{
    xml_open(xml, name);
    xml_text(xml, "ID", "kho");
    xml_text(xml, "DisplayName", "kho");
    xml_close(xml);
}
