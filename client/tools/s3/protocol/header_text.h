/* header_text.h: carries text that is not ASCII in headers. Many clients fail on any other byte.
 *
 * Each function returns either its argument, or a text that is valid until the request ends. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_HEADER_TEXT_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_HEADER_TEXT_H

#include "client/tools/s3/protocol/request.h"

/* Encodes user metadata as the *encoded words* of RFC 2047, such as "=?UTF-8?B?SHXhur8=?=", unless
 * it is ASCII. Bytes that are not UTF-8 are labelled as ISO-8859-1, which HTTP once prescribed. */
const char *header_words_encode(struct s3_request *request, const char *text);
/* Decodes the encoded words in user metadata. It returns `value` itself if a word is malformed or
 * is not UTF-8, or if the result would have control characters or only ASCII. A client therefore
 * gets back either what it has sent, or another encoding of the same text. */
const char *header_words_decode(struct s3_request *request, const char *value);
/* Encodes the value of a standard header, where encoded words are not allowed. A parameter that is
 * not ASCII gets the form of RFC 8187, as in "filename*=UTF-8''Hu%E1%BA%BF.pdf". Any other byte
 * that is not ASCII becomes %XX. */
const char *header_parameters_encode(struct s3_request *request, const char *value);

#endif
