/* fuzz_policy.c: checks that the reader of policy files accepts or rejects any text safely, that an
 * error names a line, and that the export of an accepted file is read back unchanged.
 *
 * Input: the file. */
#include "tests/fuzz/lib/fuzz.h"

#include "client/tools/cli/security/policy_file.h"

/* Reads a file. Returns its export for the caller to free, or NULL if the file is invalid. */
static char *read_and_write(void *bytes, size_t len)
{
    struct policy_file file;
    struct ops_error error;
    char *text = NULL;
    size_t text_len;
    FILE *in = fmemopen(bytes, len, "r");
    KHO_ASSERT(in != NULL);
    if (policy_file_read(&file, in, "file", &error) == 0) {
        FILE *out = open_memstream(&text, &text_len);
        KHO_ASSERT(out != NULL);
        policy_file_write(out, &file.policy);
        fclose(out);
    } else {
        KHO_ASSERT(strncmp(error.message, "file, line ", strlen("file, line ")) == 0);
    }
    policy_file_fini(&file);
    fclose(in);
    return text;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    if (len == 0)
        return 0;
    uint8_t *file = fuzz_copy(bytes, len);
    char *first = read_and_write(file, len);
    if (first != NULL) {
        char *second = read_and_write(first, strlen(first));
        KHO_ASSERT(second != NULL && strcmp(first, second) == 0);
        free(second);
    }
    free(first);
    free(file);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "[cluster]\nauditor = main\nlimit = tax ops=5 bytes=1.5K\n[end]\n",
        "revoke = 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff "
        "until=2031-05-06\n[end]\n",
        "[collection a]\nretention = 90d\nseparator = %20\nquota = 1G\nreplicas = 2\naudit = "
        "off\n[end]",
        "[hold kho.hold.a.1]\ngrant = b purpose=c rights=read,list until=2030-01-02T03:04:05Z\n"
        "[trash kho.trash.7]\n[collection kho.health]\n[end]\n",
    };
    if (n >= KHO_COUNT_OF(seeds) || strlen(seeds[n]) > max)
        return 0;
    memcpy(to, seeds[n], strlen(seeds[n]));
    return strlen(seeds[n]);
}
