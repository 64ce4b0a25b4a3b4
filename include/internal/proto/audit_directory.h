/* audit_directory.h: the statement with which an audit log names a node's data directory (R13).
 *
 * The text of a MAP event (audit.h) is a list of statements. The first one follows ": ", and each
 * later one follows "; ". For each data directory that the previously logged map lacks, there is
 * the statement "node NAME uses data directory ID". ID is the incarnation, as 32 lowercase hex
 * digits. A program reads this text, so its wording must not change. */
#ifndef KHO_INTERNAL_PROTO_AUDIT_DIRECTORY_H
#define KHO_INTERNAL_PROTO_AUDIT_DIRECTORY_H

#include <internal/proto/audit.h>

#include <stdio.h>

#define AUDIT_DIRECTORY_WORDS " uses data directory "

struct audit_directory {
    char node[KHO_PRINCIPAL_NAME_MAX + 1];
    struct kho_id incarnation;
};

struct audit_directory_text {
    char text[sizeof "node " AUDIT_DIRECTORY_WORDS + KHO_PRINCIPAL_NAME_MAX +
              2 * sizeof(struct kho_id)];
};

static inline const char *audit_directory_format(const char *node, const struct kho_id *incarnation,
                                                 struct audit_directory_text *text)
{
    int len = snprintf(text->text, sizeof text->text, "node %.32s" AUDIT_DIRECTORY_WORDS, node);
    for (size_t i = 0; i < sizeof incarnation->bytes; i++)
        len += snprintf(text->text + len, sizeof "ff", "%02x", incarnation->bytes[i]);
    return text->text;
}

/* Parses "node NAME uses data directory ID" at `from`. Returns false if the text there differs. */
static inline bool audit_directory_parse(const uint8_t *from, size_t len,
                                         struct audit_directory *ret)
{
    struct audit_directory_text copy = {{0}};
    struct audit_directory found = {0};
    char hex[2 * sizeof found.incarnation.bytes + 1];
    memcpy(copy.text, from, kho_min(len, sizeof copy.text - 1));
    if (sscanf(copy.text, "node %32[a-z0-9-]" AUDIT_DIRECTORY_WORDS "%32[0-9a-f]", found.node,
               hex) != 2 ||
        strlen(hex) != sizeof hex - 1)
        return false;

    for (size_t i = 0; i < sizeof hex - 1; i++) {
        int digit = hex[i] <= '9' ? hex[i] - '0' : hex[i] - 'a' + 10;
        found.incarnation.bytes[i / 2] |= (uint8_t)(i % 2 == 0 ? digit << 4 : digit);
    }
    *ret = found;
    return true;
}

/* Finds the next statement that names a data directory in a MAP event. The search starts at *offset
 * (0 for the first call), and advances *offset. Returns false if there is none. */
static inline bool audit_directory_next(const struct audit_entry *event, size_t *offset,
                                        struct audit_directory *ret)
{
    for (size_t at = *offset; at + 2 < event->body_len; at++) {
        if ((event->body[at] == ':' || event->body[at] == ';') &&
            audit_directory_parse(event->body + at + 2, event->body_len - at - 2, ret)) {
            *offset = at + 2;
            return true;
        }
    }
    return false;
}

#endif
