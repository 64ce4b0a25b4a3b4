/* seeds.c: exports a target's seeds for libFuzzer. `fuzz_NAME --seeds=DIRECTORY` writes them to the
 * directory and exits. */
#include "tests/fuzz/lib/fuzz.h"

int LLVMFuzzerInitialize(int *argc, char ***argv);

static void seed_write(const char *dir, unsigned n, const uint8_t *bytes, size_t len)
{
    char path[4096];
    snprintf(path, sizeof path, "%s/seed-%u", dir, n);
    FILE *file = fopen(path, "wb");
    if (file == NULL || fwrite(bytes, 1, len, file) != len || fclose(file) != 0) {
        fprintf(stderr, "cannot write %s\n", path);
        exit(1);
    }
}

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    static const char option[] = "--seeds=";
    static uint8_t seed[FUZZ_INPUT_MAX];
    if (*argc < 2 || strncmp((*argv)[1], option, sizeof option - 1) != 0)
        return 0;
    size_t len;
    for (unsigned n = 0; (len = fuzz_seed(n, seed, sizeof seed)) > 0; n++)
        seed_write((*argv)[1] + sizeof option - 1, n, seed, len);
    exit(0);
}
