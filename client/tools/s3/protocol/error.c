/* error.c: see error.h. */
#include "client/tools/s3/protocol/error.h"

#define S3_ERROR_INFO(name, code, status, message) [S3_##name] = {code, status, message},
const struct s3_error_info s3_errors[S3_ERROR_COUNT] = {S3_ERRORS(S3_ERROR_INFO)};
