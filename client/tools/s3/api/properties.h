/* properties.h: converts an object's metadata, version, expiry, ETag and checksum from and to
 * headers and XML.
 *
 * In a multipart upload, the x-amz-kho- headers belong to the completing request. The sweep can
 * give an unchanged object a new version. The response to a copy that takes over three seconds, or
 * to a repeated completion, has no version. */
#ifndef KHO_CLIENT_TOOLS_S3_API_PROPERTIES_H
#define KHO_CLIENT_TOOLS_S3_API_PROPERTIES_H

#include "client/tools/s3/api/call.h"

/* Gets the metadata from the request's headers. It is valid until the request ends. */
bool metadata_from_headers(struct call *call, struct object_metadata *ret_metadata);
/* Checks that a record may be stored without this metadata. It may lack a type or a hint for
 * caches, but its value could be unreadable without its encoding or its user metadata. */
bool metadata_drop(struct call *call, struct object_metadata metadata);
/* Adds the headers of stored metadata. The request's response-* parameters override them. */
void metadata_add_headers(struct call *call, struct object_metadata metadata);
/* Does the same for only one of OBJECT_HEADERS. */
void metadata_add_header(struct call *call, struct object_metadata metadata, const char *name);

#define IF_VERSION_HEADER "x-amz-kho-if-version"
#define EXPIRES_HEADER    "x-amz-kho-expires"

/* Adds these two headers, if the request has them, to the call's condition and expiry time. */
bool version_from_headers(struct call *call);
/* Adds the headers with a version and its expiry time, unless the version is zero. */
void version_add_headers(struct call *call, struct kho_version version, uint32_t expires_s);

void etag_add_header(struct call *call, const struct object_info *info);
void etag_add_element(struct xml *xml, const struct object_info *info);

/* Gets the algorithm that the header x-amz-[sdk-]checksum-algorithm names. If there is no such
 * header, *algorithm stays as it is. */
bool checksum_requested(struct call *call, enum s3_algorithm *algorithm);

/* These two convert a checksum to and from its stored form. A stored checksum whose algorithm is
 * unknown counts as none. */
struct object_checksum checksum_store(const struct s3_checksum *checksum, bool composite);
struct s3_checksum checksum_load(const struct object_checksum *stored);
/* Returns "COMPOSITE" or "FULL_OBJECT". */
const char *checksum_type(const struct object_checksum *checksum);

enum { CHECKSUM_TEXT_SIZE = S3_CHECKSUM_TEXT_SIZE + 8 };
/* Formats an object's checksum. A composite one ends with the number of parts, such as "-3". */
const char *checksum_format(const struct object_info *info, char ret_text[CHECKSUM_TEXT_SIZE]);

/* These add the checksum of an object or a part, if it has one, and optionally its type. */
void checksum_add_headers(struct call *call, const struct object_info *info, const char *type);
void checksum_add_elements(struct xml *xml, const struct object_info *info, const char *type);

#endif
