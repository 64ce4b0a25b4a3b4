/* fuzz_s3_keys.c: checks the parser of the file of access keys, and the decoder of the copy source.
 * A key that is accepted must be found, and its name and secret must be in the input.
 *
 * Input: the file. */
#include "tests/fuzz/lib/fuzz.h"

#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/s3/access_keys.h"

static void check_keys(const uint8_t *bytes, size_t len)
{
    struct access_keys keys;
    struct ops_error error;
    char path[64];
    struct s3_credential credential;
    const char *secret = credential.secret;
    int fd = memfd_create("keys", MFD_CLOEXEC);
    KHO_ASSERT(fd >= 0 && fchmod(fd, 0600) == 0 && write(fd, bytes, len) == (ssize_t)len);
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    if (access_keys_init(&keys, path, &error) == 0) {
        for (size_t i = 0; i < keys.count; i++) {
            const char *name = keys.keys[i].name;
            KHO_ASSERT(access_keys_find(name, &credential, &keys));
            KHO_ASSERT(strlen(secret) >= ACCESS_KEY_SECRET_MIN);
            KHO_ASSERT(memmem(bytes, len, name, strlen(name)) != NULL);
            KHO_ASSERT(memmem(bytes, len, secret, strlen(secret)) != NULL);
        }
        access_keys_fini(&keys);
    }
    close(fd);
}

static void check_copy_source(const uint8_t *bytes, size_t len)
{
    char *text = strndup((const char *)bytes, len);
    size_t capacity = strlen(text);
    uint8_t *decoded = malloc(capacity);
    KHO_ASSERT(key_unescape(text, decoded, capacity) <= (int)capacity);
    free(decoded);
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    if (len > 0) {
        check_keys(bytes, len);
        check_copy_source(bytes, len);
    }
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "# The tax office\nclerk 0123456789abcdef\n\n\tscanner@tax  0123456789ABCDEF0\r\n",
        "public 0123456789abcdef buckets=scans,photos only=create\n",
        "bucket/H%C3%A0%20N%E1%BB%99i",
    };
    return n < KHO_COUNT_OF(seeds) ? (size_t)snprintf((char *)to, max, "%s", seeds[n]) : 0;
}
