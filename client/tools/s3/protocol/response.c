/* response.c: see response.h. */
#include "client/tools/s3/protocol/response.h"

#include <stdarg.h>
#include <stdio.h>

#include <internal/base/base.h>
#include <internal/base/utf8.h>

#include "client/tools/s3/protocol/budget.h"

enum { MESSAGE_SIZE = 1024, SMALL_DOCUMENT_BYTES = 16 << 10 };

static bool fail(struct s3_request *request, enum s3_error error, const char *message)
{
    struct s3_response *response = &request->response;
    KHO_ASSERT(error != S3_OK);
    if (response->error != S3_OK)
        return false;
    free(response->document);
    *response =
        (struct s3_response){.status = s3_errors[error].status, .error = error, .message = message};
    return false;
}

bool s3_fail(struct s3_request *request, enum s3_error error)
{
    return fail(request, error, s3_errors[error].message);
}

bool s3_fail_with(struct s3_request *request, enum s3_error error, const char *format, ...)
{
    char *message = s3_allocate(request, MESSAGE_SIZE);
    va_list list;
    va_start(list, format);
    vsnprintf(message, MESSAGE_SIZE, format, list);
    va_end(list);

    /* The client's XML parser would reject bytes that are not text. */
    uint8_t *at = (uint8_t *)message, *end = at + strlen(message);
    while (at < end) {
        size_t len = utf8_length(at, end);
        if (len == 0)
            *at = '?';
        at += len;
    }
    return fail(request, error, message);
}

void s3_add_header(struct s3_request *request, const char *name, const char *format, ...)
{
    struct s3_response *response = &request->response;
    va_list list;
    va_start(list, format);
    size_t name_size = strlen(name) + 1, value_size = (size_t)vsnprintf(NULL, 0, format, list) + 1;
    va_end(list);

    /* One allocation holds the struct, then the name, and then the value. */
    struct s3_response_header *header =
        s3_allocate(request, sizeof *header + name_size + value_size);
    char *value = mempcpy(header + 1, name, name_size);
    va_start(list, format);
    vsnprintf(value, value_size, format, list);
    va_end(list);
    header->name = (const char *)(header + 1);
    header->value = value;

    /* A line break in the value would begin another header. */
    for (; *value != '\0'; value++)
        if ((uint8_t)*value < ' ' || *value == 0x7F)
            *value = ' ';

    *(response->headers != NULL ? &response->last_header->next : &response->headers) = header;
    response->last_header = header;
}

bool s3_respond_bytes(struct s3_request *request, unsigned status, const void *bytes, uint64_t len)
{
    KHO_ASSERT(request->response.status == 0);
    request->response.status = status;
    request->response.bytes = bytes;
    request->response.len = len;
    return true;
}

bool s3_respond(struct s3_request *request, unsigned status)
{
    return s3_respond_bytes(request, status, NULL, 0);
}

bool s3_respond_stream(struct s3_request *request, unsigned status, uint64_t len, s3_next_cb next)
{
    request->response.next = next;
    return s3_respond_bytes(request, status, NULL, len);
}

bool s3_respond_xml(struct s3_request *request, struct xml *xml)
{
    xml_end(xml);
    /* The document exists already, so waiting for room would only hold its memory for longer. A
     * small one is free, so that a write that has succeeded is not reported as a failure. */
    if (xml->len > SMALL_DOCUMENT_BYTES && !s3_reserve_within(request, xml->len, 0)) {
        free(xml->text);
        return false;
    }
    request->response.document = xml->text;
    s3_add_header(request, "Content-Type", "application/xml");
    return s3_respond_bytes(request, 200, xml->text, xml->len);
}

bool s3_respond_listing(struct s3_request *request, struct xml *xml)
{
    if (!xml->is_altered)
        return s3_respond_xml(request, xml);
    free(xml->text);
    return s3_fail_with(request, S3_INVALID_ARGUMENT,
                        "A key has a character that XML cannot hold, such as a control character. "
                        "List with the parameter encoding-type=url (EncodingType in the SDKs).");
}
