/* pem_file.h: reads certificates, private keys and certificate requests from PEM files.
 *
 * Each function returns 0, -ENOMEM or KHO_ECERTFILES. After an error, `ret_error` has a sentence
 * that names the file, the cause and the remedy, and OpenSSL's error queue may have entries. */
#ifndef KHO_INTERNAL_SECURITY_PEM_FILE_H
#define KHO_INTERNAL_SECURITY_PEM_FILE_H

#include <openssl/x509.h>

#define PEM_ERROR_SIZE 512u

/* Reads all certificates of a file, which must have at least one. The caller releases them with
 * certificate_chain_destroy(). */
int pem_read_certificates(const char *path, STACK_OF(X509) * *ret_certificates,
                          char ret_error[PEM_ERROR_SIZE]);
/* Reads a private key without a passphrase, which the caller frees. It refuses a file that is open
 * to users other than its owner and its group. */
int pem_read_key(const char *path, EVP_PKEY **ret_key, char ret_error[PEM_ERROR_SIZE]);
/* Reads a certificate request, which the caller frees. Its signature is not checked. */
int pem_read_request(const char *path, X509_REQ **ret_request, char ret_error[PEM_ERROR_SIZE]);

/* Writes the text "PATH: " and the formatted sentence to `ret_error`. Returns `status`. */
__attribute__((format(printf, 4, 5))) int pem_error(char ret_error[PEM_ERROR_SIZE], int status,
                                                    const char *path, const char *format, ...);

#endif
