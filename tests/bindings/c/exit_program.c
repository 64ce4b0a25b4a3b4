/* exit_program.c: uses OpenSSL, opens a client, and exits while the client's thread is busy.
 *
 * Usage: exit_program LIBKHO DELAY_US. It loads LIBKHO after its first use of OpenSSL. It
 * prints whether OpenSSL still works at the very end, and then closes the client. */
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include <kho/queue.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>

#define FUNCTION(library, name) ((__typeof__(name) *)dlsym(library, #name))

static void *library;
static struct kho_queue *queue;

static void pause_us(long us)
{
    nanosleep(&(struct timespec){.tv_nsec = us * 1000}, NULL);
}

/* Runs after any clean-up of OpenSSL, and gives the client's thread the time to crash. */
static void at_end(int, void *)
{
    pause_us(30000);
    puts(OPENSSL_init_crypto(0, NULL) == 1 ? "usable" : "freed");
    if (queue != NULL)
        FUNCTION(library, kho_queue_destroy)(queue);
}

/* OpenSSL 4 cleans up in its destructor. Only a handler that a destructor registers runs later. */
__attribute__((destructor)) static void register_at_end(void)
{
    if (on_exit(at_end, NULL) != 0)
        abort();
}

int main(int argc, char **argv)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    if (argc != 3 || EVP_Digest("", 0, digest, NULL, EVP_sha256(), NULL) != 1)
        return 2;

    /* OpenSSL 3 now intends to clean up, unless libkho was there first. OpenSSL 4 must be told. */
    if (OPENSSL_VERSION_MAJOR >= 4 && dlopen(argv[1], RTLD_NOW | RTLD_NOLOAD) == NULL)
        OPENSSL_cleanup();
    library = dlopen(argv[1], RTLD_NOW);
    if (library == NULL)
        return 2;

    struct kho_options *options = FUNCTION(library, kho_options_create)();
    FUNCTION(library, kho_options_use_environment)(options);
    if (FUNCTION(library, kho_queue_open)(options, &queue) != 0)
        return 2;

    const struct kho_request request = {.tag = 1, .operation = KHO_OP_CONNECT};
    FUNCTION(library, kho_queue_submit)(queue, &request);
    pause_us(strtol(argv[2], NULL, 10));
    return 0;
}
