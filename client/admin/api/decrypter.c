/* decrypter.c: see internal/api/decrypter.h. */
#include <internal/api/decrypter.h>

#include <internal/security/pem_file.h>

void kho_set_key_decrypter(pem_decrypt_fn *decrypt)
{
    pem_set_decrypter(decrypt);
}
