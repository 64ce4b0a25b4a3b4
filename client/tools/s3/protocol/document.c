/* document.c: see document.h. */
#include "client/tools/s3/protocol/document.h"

#include <expat.h>
#include <internal/base/base.h>

enum { DEPTH_ROOT = 1, DEPTH_ITEM, DEPTH_FIELD, DEPTH_NESTED = 8 };
enum { ALLOCATED_MAX = 1 << 20, SLICE_SIZE = 16 << 10, NAME_SIZE = 64 };

struct parse {
    XML_Parser parser;
    const char *root;
    document_cb cb;
    void *arg;
    bool refused; /* expat may report a few more events after it has been stopped */
    unsigned depth, depth_max;
    char item[NAME_SIZE];
    char text[DOCUMENT_TEXT_MAX + 1];
    size_t text_len;
};

/* expat remembers every name of an element or an attribute, at many times its size. So this counts
 * the bytes that it has allocated for the current document. */
static _Thread_local size_t allocated;

static void *bounded_realloc(void *memory, size_t size)
{
    if (size > ALLOCATED_MAX - allocated)
        return NULL;
    allocated += size;
    return realloc(memory, size);
}

static void *bounded_malloc(size_t size)
{
    return bounded_realloc(NULL, size);
}

static void refuse(struct parse *parse)
{
    parse->refused = true;
    XML_StopParser(parse->parser, XML_FALSE);
}

/* Returns a name without the prefix of its namespace. */
static const char *local_name(const char *name)
{
    const char *colon = strchr(name, ':');
    return colon != NULL ? colon + 1 : name;
}

static void on_start(void *arg, const char *qualified, const char **attributes)
{
    struct parse *parse = arg;
    const char *name = local_name(qualified);
    (void)attributes;
    parse->text_len = 0;
    if (++parse->depth > parse->depth_max || strlen(name) >= NAME_SIZE ||
        (parse->depth == DEPTH_ROOT && strcmp(name, parse->root) != 0))
        refuse(parse);
    else if (parse->depth == DEPTH_ITEM)
        memcpy(parse->item, name, strlen(name) + 1);
}

static void on_text(void *arg, const char *text, int len)
{
    struct parse *parse = arg;
    if ((size_t)len > DOCUMENT_TEXT_MAX - parse->text_len) {
        refuse(parse);
        return;
    }
    memcpy(parse->text + parse->text_len, text, (size_t)len);
    parse->text_len += (size_t)len;
}

static void on_end(void *arg, const char *qualified)
{
    struct parse *parse = arg;
    const char *field = parse->depth >= DEPTH_FIELD ? local_name(qualified) : NULL;
    parse->text[parse->text_len] = '\0';
    parse->text_len = 0;
    if (parse->depth-- > DEPTH_ROOT && !parse->refused &&
        !parse->cb(parse->item, field, parse->text, parse->arg))
        refuse(parse);
}

static void on_doctype(void *arg, const char *name, const char *system_id, const char *public_id,
                       int has_internal_subset)
{
    (void)name;
    (void)system_id;
    (void)public_id;
    (void)has_internal_subset;
    refuse(arg);
}

static bool parse_within(unsigned depth_max, const char *bytes, size_t len, const char *root,
                         document_cb cb, void *arg)
{
    static const XML_Memory_Handling_Suite heap = {bounded_malloc, bounded_realloc, free};

    /* expat passes no context to its allocator, so each thread counts its document's memory
     * here. */
    allocated = 0;
    struct parse parse = {.parser = XML_ParserCreate_MM(NULL, &heap, NULL),
                          .root = root,
                          .cb = cb,
                          .arg = arg,
                          .depth_max = depth_max};
    if (parse.parser == NULL)
        return false;

    XML_SetUserData(parse.parser, &parse);
    XML_SetElementHandler(parse.parser, on_start, on_end);
    XML_SetCharacterDataHandler(parse.parser, on_text);
    XML_SetStartDoctypeDeclHandler(parse.parser, on_doctype);

    /* expat copies its input, so it gets the document in slices. */
    bool valid = len > 0;
    for (size_t at = 0, slice; valid && at < len; at += slice) {
        slice = kho_min(len - at, SLICE_SIZE);
        valid = XML_Parse(parse.parser, bytes + at, (int)slice, at + slice == len) == XML_STATUS_OK;
    }

    XML_ParserFree(parse.parser);
    return valid && !parse.refused;
}

bool document_parse(const char *bytes, size_t len, const char *root, document_cb cb, void *arg)
{
    return parse_within(DEPTH_FIELD, bytes, len, root, cb, arg);
}

bool document_parse_nested(const char *bytes, size_t len, const char *root, document_cb cb,
                           void *arg)
{
    return parse_within(DEPTH_NESTED, bytes, len, root, cb, arg);
}
