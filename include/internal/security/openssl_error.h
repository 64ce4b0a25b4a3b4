/* openssl_error.h: distinguishes a lack of memory from OpenSSL's other failures. */
#ifndef KHO_INTERNAL_SECURITY_OPENSSL_ERROR_H
#define KHO_INTERNAL_SECURITY_OPENSSL_ERROR_H

#include <errno.h>

#include <openssl/err.h>

/* Returns the error for an OpenSSL call that has just failed: -ENOMEM if OpenSSL reports that
 * memory ran out, else `otherwise`. OpenSSL does not always report it. */
static inline int openssl_error(int otherwise)
{
    return ERR_GET_REASON(ERR_peek_last_error()) == ERR_R_MALLOC_FAILURE ? -ENOMEM : otherwise;
}

#endif
