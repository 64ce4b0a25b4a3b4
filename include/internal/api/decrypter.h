/* decrypter.h: lets the command line give libkho a private key that has a passphrase. */
#ifndef KHO_INTERNAL_API_DECRYPTER_H
#define KHO_INTERNAL_API_DECRYPTER_H

#include <openssl/x509.h>

#include <kho/error.h>

/* Calls pem_set_decrypter() in libkho, which has its own copy of security/pem_file.c. */
KHO_API void kho_set_key_decrypter(const char *(*decrypt)(const char *path,
                                                          const X509_SIG *encrypted,
                                                          EVP_PKEY **ret_key));

#endif
