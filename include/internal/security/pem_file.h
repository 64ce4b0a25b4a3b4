/* pem_file.h: reads certificates, private keys and certificate requests from PEM files.
 *
 * Each function returns 0, -ENOMEM or KHO_ECERTFILES. After an error, `ret_error` has a sentence
 * that names the file, the cause and any known remedy, and OpenSSL's error queue may have
 * entries. */
#ifndef KHO_INTERNAL_SECURITY_PEM_FILE_H
#define KHO_INTERNAL_SECURITY_PEM_FILE_H

#include <stdbool.h>

#include <openssl/x509.h>

#define PEM_ERROR_SIZE 512u

/* Reads all certificates of a file, which must have at least one. The caller releases them with
 * certificate_chain_destroy(). */
int pem_read_certificates(const char *path, STACK_OF(X509) * *ret_certificates,
                          char ret_error[PEM_ERROR_SIZE]);
/* Reads a private key, which the caller frees. It refuses a file that is open to users other than
 * its owner and its group. A key with a passphrase needs pem_set_decrypter(). */
int pem_read_key(const char *path, EVP_PKEY **ret_key, char ret_error[PEM_ERROR_SIZE]);
/* Reads a certificate request, which the caller frees. Its signature is not checked. */
int pem_read_request(const char *path, X509_REQ **ret_request, char ret_error[PEM_ERROR_SIZE]);

/* Returns true if the file can be read, and has a key in the format of encrypted PKCS#8. */
bool pem_key_is_encrypted(const char *path);
/* Decrypts the key of the file `path`. Returns NULL, or a static text with a cause and a remedy. */
typedef const char *pem_decrypt_fn(const char *path, const X509_SIG *encrypted, EVP_PKEY **ret_key);
/* Sets the decrypter of the process, before it starts any thread. Only the command line has one,
 * so neither libkho nor a daemon ever waits for a person. */
void pem_set_decrypter(pem_decrypt_fn *decrypt);

/* Writes the text "PATH: " and the formatted sentence to `ret_error`. Returns `status`. */
__attribute__((format(printf, 4, 5))) int pem_error(char ret_error[PEM_ERROR_SIZE], int status,
                                                    const char *path, const char *format, ...);

#endif
